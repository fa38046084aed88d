package storage

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// A replica that may be stale extends a counter only if no owner can have purged its delete.
func TestCounterOnStaleReplica(t *testing.T) {
	for name, c := range map[string]struct {
		idle             time.Duration
		hinted, lateHint bool
		want             error
	}{
		"recent":             {idle: 30 * time.Second},
		"old":                {idle: 2 * time.Minute, want: ErrStaleReplica},
		"hinted throughout":  {idle: 48 * time.Hour, hinted: true},
		"hinted only lately": {idle: 48 * time.Hour, lateHint: true, want: ErrStaleReplica},
	} {
		t.Run(name, func(t *testing.T) {
			s, k := openTestStore(t, vfs.NewMem()), testKey("a", "visits")
			increment := func() error {
				put := PutRequest{Key: k, Policy: causal.Counter, Group: 3, Write: s.newWrite(""), ReplicaMayBeStale: true}
				put.Write.Counter = &causal.CounterWrite{Tally: causal.Tally{Writer: put.Write.RequestID, Sequence: 1, Total: 1}}
				if c.hinted {
					put.FallbackFor = []NodeID{{1}}
				}
				_, _, err := s.Put(t.Context(), put)
				return err
			}
			if err := increment(); err != nil {
				t.Fatal(err)
			}
			s.advanceClock(t, c.idle)
			if c.lateHint {
				if err := s.HintStore().Add(t.Context(), k, NodeID{1}, 0); err != nil {
					t.Fatal(err)
				}
			}
			if err := increment(); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}

// A put must not inherit the expiration time of a value that may have been deleted.
func TestKeepTTLOnStaleReplica(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("a", "session")
	for _, want := range []error{nil, ErrStaleReplica} {
		put := PutRequest{Key: k, Group: 3, Write: s.newWrite("v"), TTLUpdate: &causal.TTLUpdate{}, ReplicaMayBeStale: true}
		if _, _, err := s.Put(t.Context(), put); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		s.advanceClock(t, time.Hour)
	}
}
