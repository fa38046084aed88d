package storage

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestHintStatsSkipDeliveredHintsOnce(t *testing.T) {
	const delivered = 200
	s := openTestStore(t, vfs.NewMem())
	hs := s.HintStore()
	s.addFallbackCopies(t, 7, testNodeID(2), delivered)
	s.addFallbackCopies(t, 8, testNodeID(2), maxScannedHints+1)
	snapshot := dbOf(s.engine).NewSnapshot() // keeps compactions from removing the deleted records
	defer func() { must(t, snapshot.Close()) }()
	hints, err := hs.List(testNodeID(2), nil, delivered+1)
	must(t, err)
	var acks []HintAck
	for _, h := range hints[:delivered] {
		state, _, err := hs.ItemState(t.Context(), h)
		must(t, err)
		acks = append(acks, HintAck{Hint: h, SentDigest: state.Digest()})
	}
	_, errs := hs.Ack(t.Context(), acks)
	must(t, errors.Join(errs...))

	hs.Stats()
	before := s.Metrics().RecordsExamined
	if got, want := hs.Stats()[0].OldestCreatedAt, hints[delivered].CreatedAt; got != want {
		t.Errorf("the oldest hint is from %v, want %v", got, want)
	}
	if n := s.Metrics().RecordsExamined - before; n >= delivered {
		t.Errorf("a repeated call examined %d records", n)
	}
}
