package kv

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const testMaxOffset = 500 * time.Millisecond

// lateWriteCluster is node 1 of five. Each node that is not down answers all reads with the same reply.
type lateWriteCluster struct {
	ringChangeNode
	s     *Service
	reply coordinator.ReadReply
	down  map[ring.NodeID]bool
}

func (c *lateWriteCluster) Health(id ring.NodeID) coordinator.Health {
	if c.down[id] {
		return coordinator.Down
	}
	return coordinator.Up
}

func (c *lateWriteCluster) Read(_ context.Context, _ ring.NodeID, _ coordinator.ReadRequest, done func(coordinator.ReadReply, error)) {
	done(c.reply, nil)
}

func testLateWrite(t *testing.T, test func(*testing.T, *lateWriteCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &lateWriteCluster{down: map[ring.NodeID]bool{}}
		c.epoch.Store(newTestEpoch(t, 1, 2, 3, 4, 5))
		clock := causal.NewClock(time.Now, testMaxOffset, 0)
		clock.RaiseBound(causal.MaxHLC)
		pool := workers.New(1, time.Second)
		defer pool.Close()
		gate := admission.New(admission.Options{Now: time.Now})
		coord := coordinator.New(coordinator.Options{
			Cluster: c, Peers: c, Replicas: c, Local: c, Clock: unboundedClock{clock}, Admission: gate, Workers: pool,
			Metrics: telemetry.NewMetrics("test"),
		})
		defer coord.Close()
		c.s = New(Options{Cluster: c, Buckets: c, Peers: c, Gate: gate, Clock: clock, Coordinator: coord})
		test(t, c)
	})
}

// newLateWrite returns a sloppy write at quorum whose request ID has the given age.
func newLateWrite(policy causal.Policy, attempt causal.Attempt, age time.Duration) *write {
	w := &write{bucket: &metadata.Bucket{ID: 7, N: 3, ReplicationGroup: 3, R: ring.Majority, Policy: policy}}
	w.Item, w.Group, w.N, w.W, w.Policy = causal.ItemKey{Bucket: 7, Partition: []byte("k")}, 3, 3, ring.Majority, policy
	w.Write.Attempt, w.Write.RequestID = attempt, causal.RequestID{15: 1}.WithMillis(time.Now().Add(-age).UnixMilli())
	return w
}

func TestMayMissOtherAttempt(t *testing.T) {
	const first, retry, ms = causal.FirstAttempt, causal.DeclaredRetry, time.Millisecond
	quorum := preRead{hadQuorum: true}
	for name, tc := range map[string]struct {
		policy            causal.Policy
		attempt           causal.Attempt
		w                 int
		strict, generated bool
		age               time.Duration
		read              preRead
		want              bool
	}{
		"sloppy retry":              {attempt: retry, w: 2, read: quorum, want: true},
		"strict retry":              {attempt: retry, w: 2, strict: true, read: quorum},
		"strict retry at one":       {attempt: retry, w: 1, strict: true, read: quorum, want: true},
		"strict local retry":        {attempt: retry, w: ring.LocalQuorum, strict: true, read: quorum, want: true},
		"retry in each datacenter":  {attempt: retry, w: ring.EachQuorum, read: quorum},
		"retry of a reset":          {attempt: retry, w: 2, policy: causal.Counter, want: true},
		"retry under lww":           {attempt: retry, w: 2, policy: causal.LastWriteWins},
		"fresh, with a quorum":      {attempt: first, age: time.Second, read: quorum},
		"old, with a quorum":        {attempt: first, age: time.Second + ms, read: quorum, want: true},
		"fresh, without a quorum":   {attempt: first, age: testMaxOffset, read: preRead{took: 50 * ms}},
		"old, without a quorum":     {attempt: first, age: testMaxOffset + ms, want: true},
		"slow read, without quorum": {attempt: first, read: preRead{took: 51 * ms}, want: true},
		"old ID from this node":     {attempt: first, age: time.Minute, generated: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &Service{clock: causal.NewClock(time.Now, testMaxOffset, 0)}
			w := newLateWrite(tc.policy, tc.attempt, tc.age)
			w.W, w.Strict = tc.w, tc.strict
			if tc.generated {
				w.idRetriesLeft = maxRetriesWithNewID
			}
			if got := s.mayMissOtherAttempt(w, tc.read); got != tc.want {
				t.Errorf("%s: got %t, want %t", name, got, tc.want)
			}
		})
	}
}

func TestReadBeforeWriteReportsAQuorumOfOwners(t *testing.T) {
	for name, tc := range map[string]struct {
		n, w, r, numDown int
		strict, want     bool
	}{
		"majority":                 {n: 3, w: 2, r: 2, numDown: 1, strict: true, want: true},
		"one owner and a fallback": {n: 3, w: 2, r: 2, numDown: 2},
		"one owner":                {n: 3, w: 1, r: 1, numDown: 2, strict: true},
		"two of five owners":       {n: 5, w: 2, r: 2, numDown: 3},
		"local quorum":             {n: 3, w: ring.LocalOne, r: ring.LocalOne, numDown: 1, want: true},
		"one local owner":          {n: 3, w: ring.LocalOne, r: ring.LocalOne, numDown: 2},
	} {
		testLateWrite(t, func(t *testing.T, c *lateWriteCluster) {
			w := newLateWrite(causal.Siblings, causal.FirstAttempt, 0)
			w.bucket.N, w.bucket.ReplicationGroup, w.bucket.R, w.W, w.Strict = tc.n, tc.n, tc.r, tc.w, tc.strict
			for _, id := range c.Epoch().Owners(c.Epoch().PartitionOf(ring.TokenOf(7, w.Item.Partition)), tc.n) {
				if id != c.Self() && len(c.down) < tc.numDown {
					c.down[id] = true
				}
			}
			if got, err := c.s.readBeforeWrite(t.Context(), w, new(pb.WriteOptions)); err != nil || got.hadQuorum != tc.want {
				t.Errorf("%s: got a quorum: %t, %v; want %t", name, got.hadQuorum, err, tc.want)
			}
		})
	}
}

func TestVersionsToReplace(t *testing.T) {
	const (
		first, retry             = causal.FirstAttempt, causal.DeclaredRetry
		unseen, applied, unknown = causal.LookupUnseen, causal.LookupApplied, causal.LookupInconclusive
		near, far                = testMaxOffset - time.Millisecond, testMaxOffset + time.Millisecond
		replaced, spared, refuse = "replaced", "spared", "refused"
	)
	for name, tc := range map[string]struct {
		attempt                                 causal.Attempt
		isDelete, hadQuorum, isKnown, isDeleted bool
		requested                               time.Duration // when the item's version was, relative to the write
		lookup                                  causal.Lookup
		want                                    string
	}{
		"no other attempt":               {attempt: retry, requested: far, lookup: unseen, want: replaced},
		"later put":                      {attempt: retry, requested: far, lookup: unknown, want: spared},
		"later put, other attempt found": {attempt: retry, requested: far, lookup: applied, want: spared},
		"earlier put":                    {attempt: retry, requested: -far, lookup: unknown, want: replaced},
		"perhaps earlier put":            {attempt: retry, requested: -near, lookup: unknown, want: spared},
		"perhaps earlier, with a quorum": {attempt: retry, requested: -near, lookup: unknown, hadQuorum: true, want: replaced},
		"perhaps earlier, first attempt": {attempt: first, requested: -near, lookup: unknown, want: replaced},
		"duplicate":                      {attempt: retry, requested: near, lookup: unknown, isKnown: true, want: replaced},

		"delete of a later put":           {isDelete: true, attempt: retry, requested: far, lookup: unknown, want: spared},
		"delete of a perhaps later put":   {isDelete: true, attempt: retry, requested: near, lookup: unknown, want: refuse},
		"delete of a perhaps earlier put": {isDelete: true, attempt: retry, requested: -near, lookup: unknown, want: refuse},
		"delete, other attempt found":     {isDelete: true, attempt: retry, requested: near, lookup: applied, want: spared},
		"delete of a tombstone":           {isDelete: true, attempt: retry, requested: near, lookup: unknown, isDeleted: true, want: spared},
		"first delete from a slow clock":  {isDelete: true, attempt: first, requested: far, lookup: unknown, want: refuse},
	} {
		testLateWrite(t, func(t *testing.T, c *lateWriteCluster) {
			c.reply.Lookup = tc.lookup
			w := newLateWrite(causal.Siblings, tc.attempt, time.Minute)
			w.Write.Tombstone = tc.isDelete
			v := causal.Version{
				RequestID: causal.RequestID{15: 2}.WithMillis(w.Write.RequestID.Millis() + tc.requested.Milliseconds()),
				Tombstone: tc.isDeleted,
			}
			if tc.isKnown {
				v.Past = causal.NewPast(nil, []causal.RequestID{w.Write.RequestID})
			}
			read := preRead{hadQuorum: tc.hadQuorum}
			read.State.Versions = []causal.Version{v}
			got := spared
			switch state, err := c.s.versionsToReplace(t.Context(), w, read); {
			case errors.Is(err, coordinator.ErrDeleteAmbiguous):
				got = refuse
			case err != nil:
				t.Fatal(err)
			case len(state.Versions) > 0:
				got = replaced
			}
			if got != tc.want {
				t.Errorf("%s: %s, want %s", name, got, tc.want)
			}
		})
	}
}

// Two owners are down, so a sloppy reset cannot rule out another attempt.
func TestStateToReset(t *testing.T) {
	for name, tc := range map[string]struct {
		isFresh, isDeleted       bool
		hasTally, nodesHaveTally bool
		changed                  time.Duration // when the counter last changed, relative to the reset
		want                     error
	}{
		"later increment":          {changed: time.Second, want: coordinator.ErrResetUnverifiable},
		"perhaps later increment":  {changed: -testMaxOffset, want: coordinator.ErrResetUnverifiable},
		"earlier increment":        {changed: -testMaxOffset - time.Millisecond},
		"timely first attempt":     {isFresh: true},
		"nothing to cancel":        {changed: time.Second, isDeleted: true},
		"duplicate":                {changed: time.Second, hasTally: true},
		"duplicate on other nodes": {changed: time.Second, nodesHaveTally: true},
	} {
		testLateWrite(t, func(t *testing.T, c *lateWriteCluster) {
			w := newLateWrite(causal.Counter, causal.FirstAttempt, time.Minute)
			if tc.isFresh {
				w = newLateWrite(causal.Counter, causal.FirstAttempt, 0)
			}
			for _, id := range c.Epoch().Owners(c.Epoch().PartitionOf(ring.TokenOf(7, w.Item.Partition)), 3)[1:] {
				c.down[id] = true
			}
			writer := func(n byte) causal.RequestID { return causal.RequestID{15: n}.WithMillis(time.Now().UnixMilli()) }
			w.Write.Counter = &causal.CounterWrite{Reset: true, Tally: causal.Tally{Writer: writer(1), Sequence: 1}}
			last := causal.Write{Tombstone: tc.isDeleted, Counter: &causal.CounterWrite{Tally: causal.Tally{Writer: writer(2), Sequence: 1}}}
			if tc.hasTally {
				last.Counter = w.Write.Counter
			}
			stateAfter := func(a causal.Actor, last causal.Write) causal.State {
				at := causal.NewHLC(w.Write.RequestID.Millis()+tc.changed.Milliseconds(), 0)
				v, _, err := causal.WriteCounter(causal.State{}, a, at, last, 0)
				if err != nil {
					t.Fatal(err)
				}
				return causal.State{Versions: []causal.Version{v}}
			}
			if tc.nodesHaveTally {
				c.reply.State = stateAfter(2, w.Write)
			}
			var read preRead
			read.State = stateAfter(1, last)
			read.AsOf = causal.NewHLC(time.Now().UnixMilli(), 0)
			state, err := c.s.stateToReset(t.Context(), w, read)
			if !errors.Is(err, tc.want) {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
			// Only its own tally keeps a duplicate from canceling the later increments.
			if got := state.HasTally(w.Write.Counter.Tally); got != (tc.hasTally || tc.nodesHaveTally) {
				t.Errorf("%s: the state has the reset's tally: %t", name, got)
			}
		})
	}
}
