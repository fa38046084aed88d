package handoff

import (
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// fakeNode implements Cluster and Replicas with values that a test sets.
type fakeNode struct {
	snap                         metadata.Snapshot
	now                          time.Duration
	missingRanges, numRebuilding int
	down                         ring.NodeID
}

func (n *fakeNode) Self() ring.NodeID              { return ring.NodeID{1} }
func (n *fakeNode) Snapshot() *metadata.Snapshot   { return &n.snap }
func (n *fakeNode) MonotonicNow() time.Duration    { return n.now }
func (n *fakeNode) MissingRequiredRanges() int     { return n.missingRanges }
func (n *fakeNode) RebuildingOwnedPartitions() int { return n.numRebuilding }
func (n *fakeNode) MissedRestores() int            { return 0 }
func (n *fakeNode) Alive(id ring.NodeID) bool      { return id != n.down }
func (n *fakeNode) Name(ring.NodeID) string        { return "n1" }

func TestDataCheck(t *testing.T) {
	layout, err := ring.Plan(ring.PlanInput{
		Members: []ring.Member{{ID: ring.NodeID{1}, Zone: "a", Weight: 1}}, Partitions: 16, Replicas: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	type step struct {
		at                  time.Duration
		member              bool
		missing, rebuilding int
		fails               bool
	}
	const minute, hour = time.Minute, time.Hour
	for name, steps := range map[string][]step{
		"streaming ends":    {{0, true, 2, 0, true}, {minute, true, 1, 0, true}, {2 * minute, true, 0, 0, false}},
		"a rebuild ends":    {{0, true, 0, 3, true}, {minute, true, 0, 0, false}},
		"streaming stalls":  {{0, true, 2, 0, true}, {10 * minute, true, 2, 0, true}, {11 * minute, true, 2, 0, false}},
		"a later rebalance": {{0, true, 0, 0, false}, {minute, true, 5, 0, false}},
		"a later rebuild": {
			{0, true, 0, 0, false}, {minute, true, 0, 3, true}, {2 * minute, true, 5, 0, false},
			{11 * minute, true, 0, 3, true},
		},
		"a late join": {
			{0, false, 0, 0, true}, {hour, true, 2, 0, true}, {hour + 10*minute, true, 2, 0, true},
			{hour + 11*minute, true, 2, 0, false},
		},
		"a second join": {{0, true, 0, 0, false}, {minute, false, 0, 0, true}, {hour, true, 2, 0, true}},
	} {
		n := &fakeNode{}
		check := NewDataReadyCheck(n, n)
		for _, s := range steps {
			n.now, n.missingRanges, n.numRebuilding, n.snap.Epoch = s.at, s.missing, s.rebuilding, nil
			if s.member {
				n.snap.Epoch = ring.Genesis(layout)
			}
			check.OnMetadataChange()
			if err := check.Check(); errors.Is(err, ErrDataMissing) != s.fails {
				t.Errorf("%s: at %v, got %v, want failure: %t", name, s.at, err, s.fails)
			}
			if err := check.CheckComplete(); (err != nil) != (s.missing > 0) {
				t.Errorf("%s: at %v, CheckComplete returned %v with %d ranges missing", name, s.at, err, s.missing)
			}
		}
	}
}
