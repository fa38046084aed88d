package sim

import (
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/replay"
)

const (
	sharingChecker    = "sharing"
	numSharingCallers = 12
)

// sharingRun is a cluster of three nodes, whose first node receives concurrent requests for one item.
type sharingRun struct {
	hotKey
	rng   *mathrand.Rand
	tally history.Tally
}

// TestSharingSeeds checks sets and increments that share reads and writes.
func TestSharingSeeds(t *testing.T) {
	long.Test(t)
	seeds := plansOf(*numSeedsFlag, func(seed uint64) *Plan { return &Plan{Seed: seed} })
	sharingMinimums.check(t, sumStats(t, seeds, func(t *testing.T, p *Plan) Stats {
		return replay.Call(t, p.Seed, runSharingSeed)
	}))
}

func runSharingSeed(t *testing.T, seed uint64) Stats {
	s := newStats()
	bubble.Test(t, func(t *testing.T) {
		start := time.Now()
		c := newScriptedClusterOfSize(t, 3, 0, nil, func(c *cluster) { c.coverage = s.Coverage })
		r := sharingRun{hotKey{c, c.key("hot")}, (&Plan{Seed: seed}).rng("sharing"), s.Coverage.Tally(sharingChecker)}
		r.setDuringEarlierRead()
		r.setsDuringFault()
		r.incrementsDuringFault()
		s.Runs, s.SimulatedTime = 1, time.Since(start)
	})
	return s
}

// setInboundLinks changes the links that carry the replicas' answers to the first node.
func (r sharingRun) setInboundLinks(state memnet.LinkState) {
	r.c.setLinkState(link{1, 0}, state)
	r.c.setLinkState(link{2, 0}, state)
}

// setDuringEarlierRead checks that a set replaces a value that was acknowledged after another set's read began.
func (r sharingRun) setDuringEarlierRead() {
	r.overwrite(0, 1)
	r.overwrite(1, 1)
	time.Sleep(time.Second)
	r.setInboundLinks(memnet.LinkState{Delay: between(r.rng, 30*time.Millisecond, 60*time.Millisecond)})
	defer r.setInboundLinks(memnet.LinkState{})
	var first sync.WaitGroup
	first.Go(func() { r.send(0, r.newSetRequest("first")) })
	time.Sleep(3 * time.Millisecond)
	put := r.newSetRequest("acknowledged")
	put.Context = nil
	r.send(1, put)
	r.send(0, r.newSetRequest("second"))
	first.Wait()
	if r.tally.Judge(1); slices.Contains(r.values(), "acknowledged") {
		r.Error("a set has not replaced a value that was acknowledged before the set began")
	}
}

// callDuringFault runs callers, while the first node crashes or stops receiving answers.
func (r sharingRun) callDuringFault(call func(caller int)) {
	var callers sync.WaitGroup
	for i := range numSharingCallers {
		callers.Go(func() { call(i) })
	}
	time.Sleep(between(r.rng, 8*time.Millisecond, 20*time.Millisecond))
	if oneIn(r.rng, 2) {
		r.c.crash(0, 0)
		callers.Wait()
		r.must(r.c.start(0))
	} else {
		r.setInboundLinks(memnet.LinkState{Cut: true})
		callers.Wait()
		r.setInboundLinks(memnet.LinkState{})
	}
	r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
	time.Sleep(10 * time.Second) // for hinted handoff
}

// setsDuringFault has each caller set the item until a set fails. Another node must then recognize the retry
// of each acknowledged set, and none may survive the caller's next one.
func (r sharingRun) setsDuringFault() {
	var acknowledged [numSharingCallers][]*pb.PutRequest
	r.callDuringFault(func(caller int) {
		for n := range 8 {
			set := r.newSetRequest(fmt.Sprint(caller, "-", n))
			set.Options, set.Attempt = strictMajority(), firstAttempt
			if _, err := r.c.kv(0).Put(r.Context(), set); err != nil {
				return
			}
			acknowledged[caller] = append(acknowledged[caller], set)
		}
	})
	values := r.values()
	for _, sets := range acknowledged {
		for n, set := range sets {
			if r.tally.Judge(1); n < len(sets)-1 && slices.Contains(values, string(set.Value)) {
				r.Errorf("set %s has survived its caller's next set", set.Value)
			}
			if set.Attempt = retryAttempt; !r.send(1, set).GetRepeated() {
				r.Errorf("set %s was acknowledged, but its retry was applied as a new write", set.Value)
			}
		}
	}
}

// incrementsDuringFault gives each caller a writer. It repeats an increment with an unknown outcome on another
// node and gives up after a rejection, so that the total is known exactly.
func (r sharingRun) incrementsDuringFault() {
	via := func(node int) *client.Client { return client.Gateway(r.c.members[node].conn) }
	_, _, err := via(0).CreateBucket(r.Context(), client.Bucket{Name: "counts", Conflict: client.ConflictCounter})
	r.must(err)
	counter := func(node int) client.Counter { return via(node).Counter("counts", client.NewKey("hot", "")) }
	var want atomic.Int64
	r.callDuringFault(func(int) {
		writer, err := causal.NewRequestID(time.Now().Add(time.Minute).UnixMilli(), rand.Reader)
		r.must(err)
		for node, n := 0, int64(1); n <= 10; n++ {
			tally := client.CounterTally{Writer: writer, Sequence: uint64(n), Total: n}
			_, _, err := counter(node).SendTally(r.Context(), tally, client.Timeout(time.Second))
			if errors.Is(err, client.ErrOutcomeUnknown) {
				node = 1
				_, _, err = counter(node).SendTally(r.Context(), tally)
				r.must(err)
			}
			if err != nil {
				return
			}
			want.Add(1)
		}
	})
	got, err := counter(1).Value(r.Context(), client.R(client.All))
	r.must(err)
	if r.tally.Judge(int(want.Load())); got != want.Load() {
		r.Errorf("the counter is %d, want %d", got, want.Load())
	}
}
