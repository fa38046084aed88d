package coordinator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// batchScenario is a set of simultaneous puts of one partition, and the faults that they meet.
type batchScenario struct {
	w              int
	strict, traced bool
	faults         []string // of the owners after the coordinator, and then of the fallbacks
	syncErr        error
	closeAfter     time.Duration
	timeouts       []time.Duration
}

func randomBatchScenario(rng *rand.Rand) batchScenario {
	s := batchScenario{w: 1 + rng.IntN(3), strict: rng.IntN(3) == 0, traced: rng.IntN(3) == 0}
	for range 4 {
		s.faults = append(s.faults, []string{"", "", "down", "silent", "30ms", "170ms", "4s"}[rng.IntN(7)])
	}
	if s.faults[0] == "down" && s.faults[1] == "down" {
		s.faults[1] = "silent" // either of two simultaneous failures may get the first fallback
	}
	for range 3 {
		s.timeouts = append(s.timeouts, []time.Duration{20, 70, 250, 2000}[rng.IntN(4)]*time.Millisecond)
	}
	if rng.IntN(10) == 0 {
		s.syncErr = errDiskFailed
	}
	if rng.IntN(10) == 0 {
		s.closeAfter = 50 * time.Millisecond
		if s.syncErr != nil || slices.Contains(s.faults[:2], "down") {
			// Until the other owners are overdue, a fallback counts only if their canceled messages overtake Close.
			s.closeAfter = 150 * time.Millisecond
		}
	}
	return s
}

// run describes the reply to each put, and where its copies and hints end up.
func (s batchScenario) run(t *testing.T, batched bool) (description []string, counts map[string]int) {
	c := newFakeCluster(t, 5)
	item, nodes := c.itemAndNodes("p", 3)
	for i, fault := range s.faults {
		n := nodes[1+i]
		n.down, n.unresponsive = fault == "down", fault == "silent"
		n.delay, _ = time.ParseDuration(fault)
		n.delay += time.Duration(i+1) * time.Millisecond // answers arrive in a fixed order
	}
	coord, metrics := nodes[0].coord, nodes[0].formBatches()
	nodes[0].syncErr = s.syncErr
	if s.traced {
		coord.admission = alwaysExplain{}
	}
	start, put := time.Now(), coord.coordinatePut
	if batched {
		put = func(ctx context.Context, req PutRequest, done func(PutResult, error)) {
			coord.StartPut(ctx, &req, done)
		}
	}
	description = make([]string, len(s.timeouts))
	items := make([]causal.ItemKey, len(s.timeouts))
	for i, timeout := range s.timeouts {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		items[i] = causal.ItemKey{Bucket: item.Bucket, Partition: item.Partition, Sort: []byte{byte(9 - i)}}
		req := PutRequest{
			Item: items[i], Group: 3, N: 3, W: s.w, Strict: s.strict, Write: testWrite(byte(i+1), fmt.Sprint(i), causal.Past{}),
		}
		put(ctx, req, func(res PutResult, err error) { description[i] = s.describe(time.Since(start), res, err) })
	}
	if s.closeAfter > 0 {
		time.Sleep(s.closeAfter)
		coord.Close()
	}
	time.Sleep(time.Minute)
	synctest.Wait()
	for i := range items {
		for _, n := range nodes {
			targets := n.hintTargets(items[i])
			slices.SortFunc(targets, ring.NodeID.Compare)
			description[i] += fmt.Sprintf("\n\t%v %v", sortedValues(n.state(items[i])), targets)
		}
	}
	return description, metrics.counts
}

func (s batchScenario) describe(elapsed time.Duration, res PutResult, err error) string {
	// A shared timer that is already due fires after a millisecond, so times can differ by that much.
	round := func(d time.Duration) time.Duration { return (d + time.Millisecond).Truncate(10 * time.Millisecond) }
	if err != nil {
		q, _ := errors.AsType[*QuorumError](err)
		if s.closeAfter > 0 { // the canceled messages race with Close
			return fmt.Sprint(round(elapsed), " ", q.Kind)
		}
		return fmt.Sprint(round(elapsed), " ", q.Kind, q.Count, len(q.Causes), q.Err)
	}
	text := fmt.Sprintf("%v %q %d+%d %t", round(elapsed), res.Version.Value, res.Received, res.Fallbacks, res.IsDuplicate)
	if res.Trace != nil {
		for _, m := range res.Trace.Messages {
			text += fmt.Sprint(" ", m.Node, m.Fallback, round(m.SentAfter), round(m.AnsweredAfter), m.Err)
		}
	}
	return text
}

// A write in a batch gets the reply, at the same time, and the copies and hints that it would get alone.
func TestBatchedPutsMatchSinglePuts(t *testing.T) {
	total := map[string]int{}
	for seed := range uint64(300) {
		s := randomBatchScenario(rand.New(rand.NewPCG(seed, 0)))
		var got, want []string
		withFakeTime(t, func(t *testing.T) { want, _ = s.run(t, false) })
		withFakeTime(t, func(t *testing.T) {
			var counts map[string]int
			got, counts = s.run(t, true)
			for name, n := range counts {
				total[name] += n
			}
		})
		if !slices.Equal(got, want) {
			t.Fatalf("%+v:\n%s\nalone:\n%s", s, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
	if total["batched"] != 900 || total[reasonSlowReplica] == 0 || total[reasonReplicaError] == 0 {
		t.Errorf("the scenarios missed a path: %v", total)
	}
}

// putTogether runs the puts at the same instant, and returns their errors.
func putTogether(ctx context.Context, n *fakeNode, reqs ...PutRequest) []error {
	errs := make([]error, len(reqs))
	var replies sync.WaitGroup
	for i, req := range reqs {
		replies.Add(1)
		n.coord.DispatchPut(ctx, &req, &fakeForwarder{}, func(_ PutResult, err error) {
			errs[i] = err
			replies.Done()
		})
	}
	replies.Wait()
	return errs
}

// withSortKey returns a new write like req, for another item of the same partition.
func withSortKey(req PutRequest, sortKey byte) PutRequest {
	req.Item.Sort, req.Write.RequestID[14] = []byte{sortKey}, sortKey
	return req
}

func TestUnusualWritesAreNotBatched(t *testing.T) {
	type world struct {
		*fakeCluster
		owners []*fakeNode
		coord  *fakeNode
		a, b   PutRequest
		ctx    context.Context
	}
	for _, tc := range []struct {
		name string
		edit func(*world)
		want map[string]int
	}{
		{"plain", func(*world) {}, map[string]int{"batched": 2}},
		{"delete", func(w *world) { w.a.Write.Tombstone = true }, map[string]int{"batched": 2}},
		{"other settings", func(w *world) { w.a.W = 3 }, map[string]int{reasonAlone: 2}},
		{"explain", func(w *world) { w.a.Explain = true }, map[string]int{reasonOperation: 1, reasonAlone: 1}},
		{"large", func(w *world) { w.a.Write.Value = make([]byte, 17<<10) }, map[string]int{reasonLargeValue: 1, reasonAlone: 1}},
		{"retry", func(w *world) { w.b = w.a }, map[string]int{"batched": 1, reasonLocalReplica: 1}},
		{"other owner", func(w *world) { w.coord = w.owners[4] }, map[string]int{reasonNotOwner: 2}},
		{"owner down", func(w *world) { w.setHealth(w.owners[1].id, Down) }, map[string]int{reasonOwnerDown: 2}},
		{"quota", func(w *world) {
			w.coord.coord.checkQuota = func(causal.ItemKey) error { return errors.New("full") }
			w.a.Write.Tombstone = true
		}, map[string]int{"batched": 1, reasonNoSpace: 1}},
		{"deadline", func(w *world) { w.ctx = w.coord.coord.batchContext(time.Now().Add(4 * time.Millisecond)) },
			map[string]int{reasonDeadline: 2}},
	} {
		withFakeTime(t, func(t *testing.T) {
			w := &world{fakeCluster: newFakeCluster(t, 5), ctx: t.Context()}
			req := PutRequest{Group: 3, N: 3, W: 2, Write: testWrite(1, "v", causal.Past{})}
			req.Item, w.owners = w.itemAndNodes("p", 3)
			w.coord, w.a, w.b = w.owners[0], withSortKey(req, 1), withSortKey(req, 2)
			tc.edit(w)
			metrics := w.coord.formBatches()
			if err := errors.Join(putTogether(w.ctx, w.coord, w.a, w.b)...); err != nil || !maps.Equal(metrics.counts, tc.want) {
				t.Errorf("%s: %v, error %v, want %v", tc.name, metrics.counts, err, tc.want)
			}
		})
	}
}

// The owners reject a batch's epoch. Its writes are replanned, whether or not the coordinator has learned
// the new epoch meanwhile.
func TestBatchIsReplanned(t *testing.T) {
	for _, learnsFirst := range []bool{false, true} {
		withFakeTime(t, func(t *testing.T) {
			m := newStaleEpochRebalance(t, remainingOwner)
			coord := m.commonOwners[0]
			for _, n := range m.nodes {
				n.delay = 10 * time.Millisecond
			}
			if learnsFirst {
				time.AfterFunc(5*time.Millisecond, func() { coord.setEpoch(m.joint) })
			}
			metrics, a, b := coord.formBatches(), withSortKey(m.putRequest(1), 1), withSortKey(m.putRequest(1), 2)
			if err := errors.Join(putTogether(t.Context(), coord, a, b)...); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if n := countHolders(m.nextOwners, b.Item, "b"); n != 3 || metrics.counts["batched"] != 2 {
				t.Errorf("%d of the next owners hold the write; metrics: %v", n, metrics.counts)
			}
		})
	}
}

func TestBatchOnFailedDisk(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		item, nodes := newFakeCluster(t, 3).itemAndNodes("p", 3)
		nodes[0].coord.localReplica.(*fakeReplicas).createVersion = func(context.Context, CreateVersionRequest) (CreatedVersion, error) {
			return CreatedVersion{}, errDiskFailed
		}
		metrics := nodes[0].formBatches()
		req := PutRequest{Item: item, Group: 3, N: 3, W: 2, Write: testWrite(1, "v", causal.Past{})}
		for _, err := range putTogether(t.Context(), nodes[0], withSortKey(req, 1), withSortKey(req, 2)) {
			if !errors.Is(err, ErrOutcomeUnknown) || len(metrics.counts) != 0 {
				t.Errorf("got %v, want an unknown outcome without a second attempt; metrics: %v", err, metrics.counts)
			}
		}
	})
}

// A write that leaves its batch holds back the replication lag until it has its hint.
func TestBatchSettlesWithItsHints(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		coord := c.eu[0]
		c.us[0].down, c.us[1].delay = true, time.Second
		replicas := coord.coord.localReplica.(*fakeReplicas)
		storeHint := replicas.storeHint
		replicas.storeHint = func(ctx context.Context, item causal.ItemKey, owner ring.NodeID, epoch uint64) error {
			time.Sleep(time.Second)
			return storeHint(ctx, item, owner, epoch)
		}
		metrics, req := coord.formBatches(), c.putRequest(1, ring.LocalQuorum)
		req.Explain = false
		start := time.Now()
		if err := errors.Join(putTogether(t.Context(), coord, withSortKey(req, 1), withSortKey(req, 2))...); err != nil {
			t.Fatal(err)
		}
		time.Sleep(1500 * time.Millisecond)
		if coord.coord.Deliveries().SettledBefore().Sub(start) > time.Microsecond || metrics.counts["batched"] != 2 {
			t.Errorf("the writes settled before their hints were stored; metrics: %v", metrics.counts)
		}
		time.Sleep(time.Second)
		hinted := slices.Contains(coord.hintTargets(withSortKey(req, 2).Item), c.us[0].id)
		if settled := coord.coord.Deliveries().SettledBefore().Equal(time.Now()); !settled || !hinted {
			t.Errorf("settled = %v, hinted = %v", settled, hinted)
		}
	})
}

// An item that leaves a client's batch still allows the other owners the time of a batch.
func TestBatchIsNotSlowAfterAFailure(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		item, nodes := newFakeCluster(t, 5).itemAndNodes("p", 3)
		nodes[1].down, nodes[2].delay, nodes[3].delay = true, 200*time.Millisecond, 50*time.Millisecond
		results := nodes[0].coord.PutBatch(t.Context(), PutBatchRequest{
			Bucket: item.Bucket, Group: 3, W: 3, Writes: []BatchWrite{{item, testWrite(1, "v", causal.Past{})}},
		})
		if r := results[0]; r.Status != BatchSucceeded || r.Fallbacks != 1 || len(nodes[4].state(item).Versions) != 0 {
			t.Errorf("status %d with %d fallbacks, want one for the failed owner", r.Status, r.Fallbacks)
		}
	})
}
