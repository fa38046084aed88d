package undo

import (
	"errors"
	"fmt"
	"strings"
)

// tally counts what stands between an undo and a complete result.
type tally struct {
	changed, failed, skipped, overwrote int64
	// skippedTransactional counts the skipped items that a transaction may have written.
	skippedTransactional int64
	split                splitTransactions
}

func (t *tally) add(it *itemHistory, outcome string) {
	t.changed++
	switch outcome {
	case outcomeFailed:
		t.failed++
	case outcomeOverwroteWrite:
		t.overwrote++
	case outcomeSkipped:
		if t.skipped++; it.transactional {
			t.skippedTransactional++
		}
	}
}

// planVerdict returns the error of a run that wrote nothing, and the number of obstacles that
// Request.AllowPartial would accept.
func (t *tally) planVerdict() (obstacles int64, err error) {
	var reasons []string
	if t.skippedTransactional > 0 {
		reasons = append(reasons,
			fmt.Sprintf("it would skip %d of the items that transactions may have written", t.skippedTransactional))
	}
	if t.split.count > 0 {
		reasons = append(reasons, t.split.String())
	}
	if len(reasons) == 0 || t.changed == 0 {
		return 0, nil
	}
	return t.skippedTransactional + t.split.count, fmt.Errorf(
		"no items were changed, because the undo would revert only part of a transaction: %s; "+
			"change the selection, or add --allow-partial to revert the items that it can", strings.Join(reasons, ", and "))
}

// applyVerdict is like planVerdict for a run that reverted items.
func (t *tally) applyVerdict() (obstacles int64, err error) {
	var left []string
	if t.skipped > 0 {
		left = append(left, fmt.Sprintf("skipped %d of the items", t.skipped))
	}
	if t.overwrote > 0 {
		left = append(left, fmt.Sprintf("overwrote concurrent writes to %d of the items", t.overwrote))
	}
	if len(left) == 0 {
		return 0, nil
	}
	text := "the undo " + strings.Join(left, " and ")
	if t.skippedTransactional > 0 {
		text += fmt.Sprintf("; %d that transactions may have written changed while it ran, "+
			"so those transactions are reverted only in part", t.skippedTransactional)
	}
	return t.skipped + t.overwrote,
		errors.New(text + "; all other items are reverted, and --allow-partial accepts such a result")
}
