package ring

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestTransitionsAgainstOracle checks Changed, Origin and NextOrigin, which each epoch computes
// incrementally from its predecessor, against an oracle that keeps every epoch.
func TestTransitionsAgainstOracle(t *testing.T) {
	r := rand.New(rand.NewPCG(71, 1))
	split, aborted := 0, 0
	for range 40 {
		o := newOwnerOracle(newChangeGenerator(r).generateHistory(16))
		for i, e := range o.epochs {
			if i > 0 && e.Partitions() != o.epochs[i-1].Partitions() {
				split++
			}
			if i > 1 && !e.Joint() && e.Base == o.epochs[i-2].Base {
				aborted++
			}
			for c := range numOracleCells {
				checkCellAgainstOracle(t, o, i, c)
			}
		}
	}
	if split < 15 || aborted < 15 {
		t.Fatalf("%d partition count changes and %d aborts: too few for adequate coverage", split, aborted)
	}
}

func checkCellAgainstOracle(t *testing.T, o *ownerOracle, i, c int) {
	t.Helper()
	e := o.epochs[i]
	p := e.PartitionOf(cellToken(c))
	first, last := e.PartitionRange(p)
	for n := 1; n <= MaxReplicas; n++ {
		want := uint64(0)
		for k := c &^ (numOracleCells/e.Partitions() - 1); k < numOracleCells &&
			cellToken(k) >= first && cellToken(k) <= last; k++ {
			want = max(want, o.lastChangeEpoch(i, k, n))
		}
		if got := e.Changed(p, n); got != want {
			t.Fatalf("epoch %d, partition %d of %d, N=%d: changed at %d, want %d", i, p, e.Partitions(), n, got, want)
		}
		if got, want := e.Origin(p, n), o.originEpoch(i, c, n, 0); got != want {
			t.Fatalf("epoch %d, partition %d of %d, N=%d: origin %d, want %d", i, p, e.Partitions(), n, got, want)
		}
		if got, want := e.NextOrigin(p, n), o.originEpoch(i, c, n, 1); got != want {
			t.Fatalf("epoch %d, partition %d of %d, N=%d: next origin %d, want %d", i, p, e.Partitions(), n, got, want)
		}
		sets := o.ownerSets[i][c][n-1]
		if got := e.Moves(p, n); got != (sets[0] != sets[1]) {
			t.Fatalf("epoch %d, partition %d of %d, N=%d: moves is %v", i, p, e.Partitions(), n, got)
		}
		base := e.Base
		if !slices.Equal(e.Owners(p, n), base.Owners(base.PartitionOf(cellToken(c)), n)) ||
			!slices.Equal(e.NextOwners(p, n), e.partitioningLayout().Owners(p, n)) {
			t.Fatalf("epoch %d, partition %d of %d, N=%d: owners differ from the layouts'", i, p, e.Partitions(), n)
		}
	}
}

// TestFenceRangeAgainstOracle checks that a request for a partition that has since been split is
// stale if the owners of any part have changed.
func TestFenceRangeAgainstOracle(t *testing.T) {
	r := rand.New(rand.NewPCG(72, 1))
	for range 15 {
		o := newOwnerOracle(newChangeGenerator(r).generateHistory(12))
		for at, e := range o.epochs {
			for request, planned := range o.epochs {
				p := r.IntN(planned.Partitions())
				first, last := planned.PartitionRange(p)
				for n := 1; n <= MaxReplicas; n++ {
					want := Serve
					// If the replica's partitions are coarser, widen the range to their bounds.
					lo, _ := e.PartitionRange(e.PartitionOf(first))
					_, hi := e.PartitionRange(e.PartitionOf(last))
					for c := range numOracleCells {
						if cellToken(c) >= lo && cellToken(c) <= hi && o.lastChangeEpoch(at, c, n) > uint64(request) {
							want = Stale
						}
					}
					if request > at {
						want = Learn
					}
					if got := e.FenceRange(uint64(request), first, last, n); got != want {
						t.Fatalf("range of partition %d planned at %d, replica at %d, N=%d: %v, want %v", p, request, at, n, got, want)
					}
				}
			}
		}
	}
}

// TestFollows checks that Follows accepts only the immediate successor, including after decoding.
func TestFollows(t *testing.T) {
	r := rand.New(rand.NewPCG(73, 1))
	for range 30 {
		h := newChangeGenerator(r).generateHistory(10)
		for i, e := range h {
			decoded, err := DecodeEpoch(AppendEpoch(nil, e))
			if err != nil {
				t.Fatal(err)
			}
			for k, next := range h {
				if i%2 == 0 {
					if next, err = DecodeEpoch(AppendEpoch(nil, next)); err != nil {
						t.Fatal(err)
					}
				}
				err := decoded.Follows(next)
				if k == i+1 && err != nil {
					t.Fatalf("epoch %d does not follow %d: %v", k, i, err)
				}
				if k != i+1 && !errors.Is(err, ErrInvalidTransition) {
					t.Fatalf("epoch %d follows %d: %v", k, i, err)
				}
			}
		}
	}
}

// TestFollowsRejectsForgery checks that Follows detects a modified table entry, number, layout or
// epoch kind.
func TestFollowsRejectsForgery(t *testing.T) {
	r := rand.New(rand.NewPCG(74, 1))
	for range 30 {
		h := newChangeGenerator(r).generateHistory(8)
		for i, next := range h[1:] {
			e := h[i]
			forge := map[string]func(f *Epoch){
				"changed":    func(f *Epoch) { corruptEpochTable(r, &f.lastChanged, f.numHistoryCells()) },
				"origin":     func(f *Epoch) { corruptEpochTable(r, &f.ownersSince, f.numHistoryCells()) },
				"number":     func(f *Epoch) { f.Number++ },
				"old number": func(f *Epoch) { f.Number-- },
				"base":       func(f *Epoch) { f.Base = corruptLayout(r, f.Base) },
				"base number": func(f *Epoch) {
					f.Base = newLayout(f.Base.version+100, f.Base.members, f.Base.Partitions(), f.Base.replicas, f.Base.owners)
				},
			}
			if next.Joint() {
				forge["next origin"] = func(f *Epoch) { corruptEpochTable(r, &f.nextOwnersSince, f.numHistoryCells()) }
				forge["kind"] = func(f *Epoch) { f.Next = nil }
				forge["old version"] = func(f *Epoch) {
					f.Next = newLayout(f.Base.version, f.Next.members, f.Next.Partitions(), f.Next.replicas, f.Next.owners)
				}
			} else {
				forge["kind"] = func(f *Epoch) { f.Next = h[i].Next }
			}
			for name, f := range forge {
				forged := *next
				f(&forged)
				if err := e.Follows(&forged); !errors.Is(err, ErrInvalidTransition) {
					t.Fatalf("epoch %d with a forged %s: %v", next.Number, name, err)
				}
			}
		}
	}
}

func corruptEpochTable(r *rand.Rand, m *epochTable, cells int) {
	*m = m.clone(cells)
	(*m)[r.IntN(len(*m))]++
}

// corruptLayout returns a copy of l with one owner replaced or, if there is no spare member, one
// weight changed.
func corruptLayout(r *rand.Rand, l *Layout) *Layout {
	members, owners := slices.Clone(l.members), slices.Clone(l.owners)
	if len(members) == l.replicas {
		members[r.IntN(len(members))].Weight++
	} else {
		row := owners[:l.replicas]
		i := uint16(0)
		for slices.Contains(row, i) {
			i++
		}
		row[r.IntN(len(row))] = i
	}
	return newLayout(l.version, members, l.Partitions(), l.replicas, owners)
}

// TestRetriedRebalanceGetsNewOrigin checks that data streamed for an aborted rebalance does not
// count toward a retry of that rebalance.
func TestRetriedRebalanceGetsNewOrigin(t *testing.T) {
	r := rand.New(rand.NewPCG(75, 1))
	members := testMembers(r, 4, 1)
	v := mustPlan(t, PlanInput{Members: members[:3], Partitions: 1, Replicas: 3})
	w := mustPlan(t, PlanInput{Members: members[1:], Partitions: 1, Replicas: 3, Previous: v, Version: 1})
	h := epochHistory{Genesis(v)}
	for i, step := range []struct{ changed, origin, next uint64 }{{1, 0, 1}, {2, 0, 0}, {3, 0, 3}, {4, 3, 3}} {
		if !h.last().Joint() {
			h.beginRebalance(w)
		} else {
			h.endRebalance(i == 3)
		}
		e := h.last()
		if e.Changed(0, 3) != step.changed || e.Origin(0, 3) != step.origin || e.NextOrigin(0, 3) != step.next {
			t.Errorf("epoch %d: changed %d, origin %d, next %d, want %+v", e.Number, e.Changed(0, 3), e.Origin(0, 3), e.NextOrigin(0, 3), step)
		}
	}
}

func TestInvalidTransitionsAreRejected(t *testing.T) {
	r := rand.New(rand.NewPCG(76, 1))
	members := testMembers(r, 3, 1)
	plan := func(partitions int, version uint64) *Layout {
		return mustPlan(t, PlanInput{Members: members, Partitions: partitions, Replicas: 2, Version: version})
	}
	stable := Genesis(plan(4, 5))
	joint, err := stable.Begin(plan(4, 6))
	if err != nil {
		t.Fatal(err)
	}
	begin := func(e *Epoch, l *Layout) func() (*Epoch, error) { return func() (*Epoch, error) { return e.Begin(l) } }
	last := &Epoch{Number: math.MaxUint64, Base: stable.Base}
	lastJoint := &Epoch{Number: math.MaxUint64, Base: joint.Base, Next: joint.Next}
	for name, f := range map[string]func() (*Epoch, error){
		"begin while joint":       begin(joint, plan(4, 7)),
		"begin nothing":           begin(stable, nil),
		"begin the same version":  begin(stable, plan(4, 5)),
		"begin an old version":    begin(stable, plan(4, 4)),
		"begin with fewer":        begin(stable, plan(2, 6)),
		"begin at the last":       begin(last, plan(4, 6)),
		"commit nothing":          stable.Commit,
		"abort nothing":           stable.Abort,
		"commit the last":         lastJoint.Commit,
		"abort the last":          lastJoint.Abort,
		"begin past the last":     begin(lastJoint, plan(4, 7)),
		"begin the layout itself": begin(stable, stable.Base),
	} {
		if e, err := f(); e != nil || !errors.Is(err, ErrInvalidTransition) {
			t.Errorf("%s: %v, %v, want ErrInvalidTransition", name, e, err)
		}
	}
	if err := last.Follows(Genesis(stable.Base)); !errors.Is(err, ErrInvalidTransition) {
		t.Errorf("epoch 0 follows the last: %v", err)
	}
}

func TestSplit(t *testing.T) {
	r := rand.New(rand.NewPCG(77, 1))
	for range 50 {
		l := mustPlan(t, randomPlanInput(r))
		parts := 2 << r.IntN(3)
		s, err := Split(l, l.Partitions()*parts, l.Version())
		if err != nil {
			t.Fatal(err)
		}
		for p := range s.Partitions() {
			first, last := s.PartitionRange(p)
			if l.PartitionOf(first) != p/parts || l.PartitionOf(last) != p/parts || !slices.Equal(s.Owners(p, MaxReplicas), l.Owners(p/parts, MaxReplicas)) {
				t.Fatalf("part %d of %d has other owners than the whole", p, s.Partitions())
			}
		}
		for p := range s.Partitions() {
			checkZoneSpread(t, s, s.Owners(p, s.Replicas()))
		}
	}
	l := mustPlan(t, PlanInput{Members: testMembers(r, 2, 1), Partitions: 8, Replicas: 1})
	for _, partitions := range []int{-8, 0, 4, 8, 12, 24, 2 * MaxPartitions} {
		if s, err := Split(l, partitions, 1); s != nil || !errors.Is(err, ErrInvalidPlanInput) {
			t.Errorf("8 partitions split into %d: %v", partitions, err)
		}
	}
}

// TestSplitMovesNothing checks that requests planned before a split pass the epoch check, and that
// no owner has to stream data.
func TestSplitMovesNothing(t *testing.T) {
	r := rand.New(rand.NewPCG(78, 1))
	h := randomHistory(r, 9) // ends stable
	before := h.last()
	s, err := Split(before.Base, 4*before.Base.Partitions(), 1000)
	if err != nil {
		t.Fatal(err)
	}
	h.beginRebalance(s)
	h.endRebalance(true)
	for _, e := range h[len(h)-2:] {
		for p := range e.Partitions() {
			for n := 1; n <= MaxReplicas; n++ {
				if e.Moves(p, n) || e.Changed(p, n) != before.Changed(p/4, n) || e.Origin(p, n) != before.Origin(p/4, n) ||
					e.Fence(before.Number, p, n) != Serve {
					t.Fatalf("epoch %d: part %d moves at N=%d", e.Number, p, n)
				}
			}
		}
	}
}

// TestEncodingOfSplits checks that joint epochs whose layouts have different partition counts
// survive an encoding round trip.
func TestEncodingOfSplits(t *testing.T) {
	r := rand.New(rand.NewPCG(79, 1))
	for range 20 {
		for _, e := range newChangeGenerator(r).generateHistory(12) {
			b := AppendEpoch(nil, e)
			got, err := DecodeEpoch(b)
			if err != nil {
				t.Fatal(err)
			}
			cells := e.Partitions() * MaxReplicas
			if got.Partitions() != e.Partitions() || !got.Base.Equal(e.Base) || got.Joint() != e.Joint() || got.Joint() && !got.Next.Equal(e.Next) ||
				!slices.Equal(got.lastChanged.clone(cells), e.lastChanged.clone(cells)) ||
				!slices.Equal(got.ownersSince.clone(cells), e.ownersSince.clone(cells)) ||
				!slices.Equal(got.nextOwnersSince.clone(cells), e.nextOwnersSince.clone(cells)) {
				t.Fatalf("epoch %d changed in the round trip", e.Number)
			}
			if !bytes.Equal(AppendEpoch(nil, got), b) {
				t.Fatalf("epoch %d has two encodings", e.Number)
			}
		}
	}
	fewer := &Epoch{Base: mustPlan(t, PlanInput{Members: testMembers(r, 1, 1), Partitions: 4, Replicas: 1})}
	fewer.Next = mustPlan(t, PlanInput{Members: testMembers(r, 1, 1), Partitions: 2, Replicas: 1})
	if _, err := DecodeEpoch(AppendEpoch(nil, fewer)); !errors.Is(err, ErrEncoding) {
		t.Errorf("a move to fewer partitions: %v", err)
	}
}
