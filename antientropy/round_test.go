package antientropy

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

func testNodeID(i int) ring.NodeID { return ring.NodeID{0: byte(i + 1)} }

// randomParticipants generates n partitions, each with up to five random participants.
func randomParticipants(rng *rand.Rand, n int) []RoundParticipants {
	var out []RoundParticipants
	for p := range n {
		count := 1 + rng.IntN(3)
		s := RoundParticipants{GroupPartition: GroupPartition{Group: count, Partition: p}}
		for k, i := range rng.Perm(5)[:min(2*count, 5)] {
			s.Coordinators = append(s.Coordinators, testNodeID(i))
			if k < count {
				s.Owners = append(s.Owners, testNodeID(i))
			}
		}
		out = append(out, s)
	}
	return out
}

// TestRoundSkipsFailedPartitions injects random failures into rounds and checks that the watermarks
// advance exactly for the partitions that had no failure.
func TestRoundSkipsFailedPartitions(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 2))
	advanced, notAdvanced := 0, 0
	for range 3000 {
		parts := randomParticipants(rng, 1+rng.IntN(6))
		r := NewRound(100, parts)
		wantFailed := map[GroupPartition]bool{}
		lowWatermarks := map[GroupPartition]causal.HLC{}
		oneIn := func(rate int) bool { return rng.IntN(rate) == 0 }
		failPartitionsOf := func(id ring.NodeID) {
			for _, s := range parts {
				wantFailed[s.GroupPartition] = wantFailed[s.GroupPartition] || slices.Contains(s.Coordinators, id)
			}
		}
		for _, s := range parts {
			lowWatermarks[s.GroupPartition] = causal.MaxHLC
		}
		coordinators := r.Coordinators()
		for _, id := range coordinators {
			if oneIn(20) {
				failPartitionsOf(id) // the round gets no reply from this node
				continue
			}
			a := &peerpb.AttestReply{Process: uint64(id[0])}
			var err error
			if oneIn(20) {
				err = errors.New("away")
				failPartitionsOf(id)
			}
			for i, p := range r.PartitionsToClose(id) {
				floor := causal.HLC(rng.IntN(90))
				a.Floors = append(a.Floors, uint64(floor))
				if s := parts[slices.IndexFunc(parts,
					func(s RoundParticipants) bool { return s.GroupPartition == p })]; slices.Contains(s.Owners, id) {
					lowWatermarks[p] = min(lowWatermarks[p], floor)
				}
				if oneIn(30) {
					a.Hinted, wantFailed[p] = append(a.Hinted, uint32(i)), true
				}
				if oneIn(30) {
					a.Rebuilding, wantFailed[p] = append(a.Rebuilding, uint32(i)), true
				}
			}
			if oneIn(30) {
				a.Floors = append(a.Floors, 1)
				failPartitionsOf(id)
			}
			r.OnTimestampClosed(id, id.String(), a, err)
		}
		before := maps.Clone(wantFailed)
		for _, pair := range r.PairsToSync() {
			if slices.Compare(pair.A[:], pair.B[:]) >= 0 {
				t.Fatal("a pair is in the wrong order")
			}
			var err error
			var doubtful []uint32
			for _, p := range pair.Partitions {
				if before[GroupPartition{pair.Group, p}] {
					t.Fatalf("%v is synced although it has already failed", p)
				}
			}
			switch {
			case oneIn(25):
				err = errors.New("broken off")
				doubtful = ToUint32s(pair.Partitions)
			case oneIn(15):
				doubtful = ToUint32s(pair.Partitions[:1])
			case oneIn(25):
				for _, p := range pair.Partitions {
					wantFailed[GroupPartition{pair.Group, p}] = true
				}
				continue // the round gets no sync result for this pair
			}
			for _, p := range doubtful {
				wantFailed[GroupPartition{pair.Group, int(p)}] = true
			}
			r.OnSynced(pair, doubtful, err)
		}
		for _, id := range coordinators {
			process, err := uint64(id[0]), error(nil)
			switch {
			case oneIn(25):
				process++
				failPartitionsOf(id)
			case oneIn(25):
				err = errors.New("away")
				failPartitionsOf(id)
			}
			r.OnConfirmed(id, id.String(), &peerpb.AttestReply{Process: process}, err)
		}
		updateCounts := map[GroupPartition]int{}
		for _, update := range r.WatermarkUpdates() {
			if update.ProcessID != uint64(update.Node[0]) || len(update.Partitions) != len(update.GCThresholds) {
				t.Fatalf("%+v", update)
			}
			for i, p := range update.Partitions {
				updateCounts[p]++
				if update.GCThresholds[i] != lowWatermarks[p] {
					t.Fatalf("GC threshold is %v, want the lowest watermark %v",
						update.GCThresholds[i], lowWatermarks[p])
				}
			}
		}
		failed := r.Failures()
		for _, s := range parts {
			_, bad := failed[s.GroupPartition]
			want := len(s.Owners)
			if wantFailed[s.GroupPartition] {
				want = 0
				notAdvanced++
			} else {
				advanced++
			}
			if updateCounts[s.GroupPartition] != want || bad != wantFailed[s.GroupPartition] {
				t.Fatalf("%d owners got an update for %v, want %d; failed: %q",
					updateCounts[s.GroupPartition], s.GroupPartition, want, failed[s.GroupPartition])
			}
		}
	}
	if advanced < 500 || notAdvanced < 500 {
		t.Errorf("too little coverage: %d partitions advanced and %d did not", advanced, notAdvanced)
	}
}

func TestRebuildFinalWatermarks(t *testing.T) {
	t.Parallel()
	a, b := testNodeID(0), testNodeID(1)
	others := []ring.NodeID{a, b}
	type pulled struct {
		floor   causal.HLC
		vouches bool
	}
	for _, c := range []struct {
		a, b         *pulled
		floor, level causal.HLC
		ended        bool
	}{
		{nil, nil, 0, 0, false},
		{&pulled{50, true}, nil, 0, 0, false},
		{&pulled{50, true}, &pulled{40, true}, 50, 30, true},
		{&pulled{50, true}, &pulled{0, false}, 50, 30, true},
		{&pulled{20, true}, &pulled{0, false}, 20, 20, true},
		{&pulled{50, false}, &pulled{60, false}, 0, 0, true},
	} {
		r := NewRebuild(30)
		if c.a != nil {
			r.MarkSynced(a, c.a.floor, c.a.vouches)
		}
		if c.b != nil {
			r.MarkSynced(b, c.b.floor, c.b.vouches)
		}
		floor, level, ended := r.FinalWatermarks(others)
		if floor != c.floor || level != c.level || ended != c.ended || r.NeedsSync(a) != (c.a == nil) {
			t.Errorf("%+v: %v %v %v", c, floor, level, ended)
		}
	}
	if _, _, ended := NewRebuild(30).FinalWatermarks(nil); !ended {
		t.Error("a single owner waits for others")
	}
}

// fakeRoundCluster is a fake that implements every node's side of a watermark round.
type fakeRoundCluster struct {
	t             *testing.T
	mu            sync.Mutex
	rng           *rand.Rand
	parts         []RoundParticipants
	downNodes     map[ring.NodeID]bool
	steps         []string
	advanceCounts map[GroupPartition]int
}

// recordStep records a step and returns an error if the node is down.
func (c *fakeRoundCluster) recordStep(step string, id ring.NodeID) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.steps = append(c.steps, step)
	if c.downNodes[id] {
		return errors.New("away")
	}
	return nil
}

func (c *fakeRoundCluster) CloseTimestamp(
	_ context.Context, id ring.NodeID, _ uint64, at, through causal.HLC, parts []GroupPartition,
) (*peerpb.AttestReply, error) {
	if through >= at || through == 0 {
		c.t.Errorf("a round at %v through %v", at, through)
	}
	return &peerpb.AttestReply{Process: 7, Floors: make([]uint64, len(parts))}, c.recordStep("attest", id)
}

func (c *fakeRoundCluster) Confirm(_ context.Context, id ring.NodeID) (*peerpb.AttestReply, error) {
	return &peerpb.AttestReply{Process: 7}, c.recordStep("confirm", id)
}

func (c *fakeRoundCluster) SyncPair(_ context.Context, pair OwnerPair) ([]uint32, error) {
	return nil, c.recordStep("compare", pair.A)
}

func (c *fakeRoundCluster) AdvanceWatermarks(_ context.Context, _ uint64, _ causal.HLC, update WatermarkUpdate) error {
	err := c.recordStep("raise", update.Node)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range update.Partitions {
		c.advanceCounts[p]++
	}
	return err
}

func (c *fakeRoundCluster) ReadClock(context.Context) (causal.HLC, error) {
	return causal.NewHLC(time.Now().UnixMilli(), 0), nil
}

func (c *fakeRoundCluster) Assignment() RoundAssignment {
	return RoundAssignment{Epoch: 1, Partitions: c.parts}
}
func (c *fakeRoundCluster) NodeName(id ring.NodeID) string { return id.String() }
func (c *fakeRoundCluster) MayBeUp(ring.NodeID) bool       { return true }

// startLeader runs rounds until the test ends.
func (c *fakeRoundCluster) startLeader(t *testing.T, interval time.Duration) *RoundLeader {
	c.t = t
	r := NewRoundLeader(RoundOptions{
		Peer: c, Cluster: c, Interval: interval, MaxWriteDuration: 15 * time.Second,
		Budget: budget.New(budget.Settings{Now: time.Now}), Now: time.Now, Rand: c.rng,
		Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return r
}

// TestScheduleAllAt checks that every partition gets a round soon after the requested time, even if
// it has just had one.
func TestScheduleAllAt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(3, 4))
		c := &fakeRoundCluster{rng: rng, parts: randomParticipants(rng, 8), advanceCounts: map[GroupPartition]int{}}
		r := c.startLeader(t, 10*time.Minute)
		r.ScheduleAllAt(time.Now().Add(time.Minute))
		for _, rounds := range []int{1, 2, 2} {
			time.Sleep(50 * time.Second)
			c.mu.Lock()
			for _, s := range c.parts {
				if c.advanceCounts[s.GroupPartition] != rounds*len(s.Owners) {
					t.Errorf("%d owners of %v advanced their watermarks, want %d times %d", c.advanceCounts[s.GroupPartition], s.GroupPartition, rounds, len(s.Owners))
				}
			}
			c.mu.Unlock()
		}
	})
}

// A round waits until the hints from an outage are old enough to block it.
func TestRoundWaitsAfterOutage(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		peerUpAt  []int // seconds after the round was scheduled for second 20
		wantStart int
	}{
		"no outage":      {nil, 20},
		"old outage":     {[]int{4}, 20},
		"recent outage":  {[]int{12}, 27},
		"flapping peers": {[]int{12, 19, 26, 33, 40}, 35},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(3, 4))
				c := &fakeRoundCluster{rng: rng, parts: randomParticipants(rng, 8), advanceCounts: map[GroupPartition]int{}}
				r := c.startLeader(t, time.Hour)
				time.Sleep(time.Minute) // the first round
				r.ScheduleAllAt(time.Now().Add(20 * time.Second))
				start := 0
				for synctest.Wait(); r.Stats().Rounds == 1 && start < 60; start++ {
					if slices.Contains(test.peerUpAt, start) {
						r.OnPeerUp()
					}
					time.Sleep(time.Second)
					synctest.Wait()
				}
				if start != test.wantStart {
					t.Errorf("the round started after %d s, want %d", start, test.wantStart)
				}
			})
		})
	}
}

// TestRoundLeaderRepeatsAndRetries checks that rounds repeat and run their steps in order.
// Partitions blocked by a down node are retried soon, without repeating the round for the others.
func TestRoundLeaderRepeatsAndRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(3, 4))
		c := &fakeRoundCluster{
			rng: rng, parts: randomParticipants(rng, 8), downNodes: map[ring.NodeID]bool{},
			advanceCounts: map[GroupPartition]int{},
		}
		interval := 10 * time.Minute
		r := c.startLeader(t, interval)
		time.Sleep(35 * time.Second)
		counts := func() (all map[GroupPartition]int, steps []string) {
			c.mu.Lock()
			defer c.mu.Unlock()
			steps, c.steps = c.steps, nil
			all, c.advanceCounts = c.advanceCounts, map[GroupPartition]int{}
			return all, steps
		}
		all, steps := counts()
		order := []string{"attest", "compare", "confirm", "raise"}
		if !slices.IsSortedFunc(steps, func(a, b string) int { return slices.Index(order, a) - slices.Index(order, b) }) {
			t.Errorf("out of order: %v", steps)
		}
		for _, s := range c.parts {
			if all[s.GroupPartition] != len(s.Owners) {
				t.Errorf("%d owners of %v advanced their watermarks", all[s.GroupPartition], s.GroupPartition)
			}
		}
		downNode := testNodeID(2)
		c.mu.Lock()
		c.downNodes[downNode] = true
		c.mu.Unlock()
		time.Sleep(interval * 5 / 4)
		all, _ = counts()
		blocked := 0
		for _, s := range c.parts {
			want := len(s.Owners)
			if slices.Contains(s.Coordinators, downNode) {
				want = 0
				blocked++
			}
			if all[s.GroupPartition] != want {
				t.Errorf("with a node down, %d owners of %v advanced their watermarks, want %d", all[s.GroupPartition], s.GroupPartition, want)
			}
		}
		if failures := r.Failures(); len(failures) != blocked || blocked == 0 || blocked == len(c.parts) {
			t.Errorf("%d failures for %d blocked partitions", len(failures), blocked)
		}
		c.mu.Lock()
		c.downNodes[downNode] = false
		c.mu.Unlock()
		r.ShortenBackoff()
		time.Sleep(time.Minute)
		all, _ = counts()
		for _, s := range c.parts {
			want := 0
			if slices.Contains(s.Coordinators, downNode) {
				want = len(s.Owners)
			}
			if all[s.GroupPartition] != want {
				t.Errorf("after the node recovered, %d owners of %v advanced their watermarks, want %d", all[s.GroupPartition], s.GroupPartition, want)
			}
		}
		if len(r.Failures()) != 0 {
			t.Errorf("failures remain: %v", r.Failures())
		}
	})
}
