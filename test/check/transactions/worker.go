package transactions

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/starling-db/starling/client"
)

const (
	// maxAmount is large, so that a balance identifies the transfers that led to it.
	maxAmount = 1_000_000
	// usesPerToken is the number of different transfers that share an idempotency token.
	usesPerToken = 3
)

// worker issues operations sequentially.
type worker struct {
	*Workload
	rng   *rand.Rand
	group *group
	// contexts holds the causal context of the last read of each item.
	contexts [numItems]client.Context
	// numItemReads counts the reads of a single item.
	numItemReads int
}

// runRandomOp issues one random operation. Errors are expected, and the history records their outcomes.
func (w *worker) runRandomOp(ctx context.Context) {
	var op *operation
	switch p := w.rng.IntN(16); {
	case p < 2:
		op = w.transfer()
	case p < 4:
		op = w.transferWithToken()
	case p < 7:
		op = w.readAndTransfer()
	case p < 10:
		op = w.writeSkew()
	case p < 12:
		op = w.singleWrite()
	case p < 14:
		_, _ = w.read(w.rng.Perm(numItems)...)
	default: // consecutive reads expose a transaction that is visible in part
		for _, item := range w.rng.Perm(numItems)[:3] {
			_, _ = w.read(item)
		}
	}
	if op != nil {
		_ = w.write(ctx, op)
	}
}

// transfer returns a transaction that moves money between two accounts without reading them first.
// It is conditional on the source's overdraft limit.
func (w *worker) transfer() *operation {
	accounts, amount := w.rng.Perm(numAccounts), 1+w.rng.Int64N(maxAmount)
	return &operation{actions: []action{
		{accounts[0], ifAtLeast, fmt.Sprint(-maxAmount), add, fmt.Sprint(-amount)},
		{item: accounts[1], effect: add, value: fmt.Sprint(amount)},
	}}
}

func (w *worker) transferWithToken() *operation {
	op := w.transfer()
	op.token = 1 + int(w.group.tokenUses.Add(1))/usesPerToken
	op.fingerprint = byte(1 + w.rng.IntN(4)/3)
	return op
}

// readAndTransfer is a read-modify-write of two accounts. It sometimes empties and deletes the source.
func (w *worker) readAndTransfer() *operation {
	accounts, amount := w.rng.Perm(numAccounts), 1+w.rng.Int64N(maxAmount)
	from, to := accounts[0], accounts[1]
	v, err := w.read(from, to)
	if err != nil {
		return nil
	}
	rest := fmt.Sprint(balance(v[from]) - amount)
	if w.rng.IntN(3) == 0 {
		amount, rest = balance(v[from]), ""
	}
	return &operation{actions: []action{
		{from, ifEqual, v[from], set, rest}, {to, ifEqual, v[to], set, fmt.Sprint(balance(v[to]) + amount)},
	}}
}

// writeSkew reads both flags, and returns a transaction that toggles one of them if neither has
// changed. Snapshot isolation would let two such transactions commit on different flags.
func (w *worker) writeSkew() *operation {
	flags := w.rng.Perm(numFlags)
	written, checked := numAccounts+flags[0], numAccounts+flags[1]
	v, err := w.read(written, checked)
	if err != nil {
		return nil
	}
	next := ""
	if v[written] == "" {
		next = w.uniqueValue()
	}
	return &operation{actions: []action{
		{written, ifEqual, v[written], set, next}, {item: checked, condition: ifEqual, operand: v[checked]},
	}}
}

func (w *worker) singleWrite() *operation {
	flag := numAccounts + w.rng.IntN(numFlags)
	choices := []action{
		{item: flag, effect: set, value: w.uniqueValue()},
		{item: flag, condition: ifEqual, effect: set, value: w.uniqueValue()},
		{item: flag, condition: ifPresent, effect: set},
		{item: w.rng.IntN(numAccounts), effect: add, value: "0"},
	}
	return &operation{actions: []action{choices[w.rng.IntN(len(choices))]}}
}

func (w *worker) uniqueValue() string { return fmt.Sprint("v", w.clock.Add(1)) }

// rewriteAll reads the whole group, and writes the same balances and new flags.
func (w *worker) rewriteAll(ctx context.Context) error {
	v, err := w.read(w.rng.Perm(numItems)...)
	if err != nil {
		return err
	}
	op := new(operation)
	for item, value := range v {
		if item >= numAccounts {
			value = w.uniqueValue()
		}
		op.actions = append(op.actions, action{item, ifEqual, v[item], set, value})
	}
	return w.write(ctx, op)
}
