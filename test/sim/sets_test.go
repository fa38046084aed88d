package sim

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// TestSetSeeds runs random faults against items that are set too rarely to look contended, so that most sets are optimistic.
func TestSetSeeds(t *testing.T) {
	long.Test(t)
	n := *numSeedsFlag
	if n == numSampleSeeds {
		n = 4
	}
	minimums{seeds: 4, reached: map[string]int{pathConfirmedSet: 400, pathUnconfirmedSet: 4}}.check(t, runPlans(t, plansOf(n, newSetPlan)))
}

func newSetPlan(seed uint64) *Plan {
	rng := (&Plan{Seed: seed}).rng("optimistic sets")
	p := newPlan(seed, planShape{scenario: pick(rng, fixedRing, fixedRing, changingRing)})
	p.NoBackups, p.KeyRotationInterval, p.Sessions = true, time.Hour, nil
	p.Faults = slices.DeleteFunc(p.Faults, Fault.isCorruption)
	p.Buckets = []Bucket{{Name: "default", Policy: history.Siblings, N: 3, NumContendedItems: pick(rng, 10, 30, 100)}}
	p.SummarizesItems = true
	isStrict := oneIn(rng, 2)
	for i := range 6 {
		p.Sessions = append(p.Sessions, Session{
			Bucket: "default", Strict: isStrict, R: 2, W: 2, UseClientLibrary: i < 2, PromisesSets: true, PadsValues: i%3 > 0, MaxAttempts: 4,
			ThinkTime: p.Duration / 400, Timeout: pick(rng, 100*time.Millisecond, 300*time.Millisecond, 3*time.Second),
			ActionWeights: [numActions]int{set: 8, deleteBlind: 2, read: 8, update: 1, blindPut: i % 2, resendWrite: 1},
		})
	}
	return withRepairFlag(p)
}

// setRun is an item whose left owner has missed the acknowledged value. Only reads and writes repair it.
type setRun struct {
	*retryRun
	stale, a, b int // the owners
}

func (r setRun) newSet() *pb.BatchPutItem {
	set := r.newPut()
	set.Context = wildcardContext.token
	return set
}

// age makes the acknowledged value too old to need a proof.
func (r setRun) age() { time.Sleep(2*maxClockOffset + 100*time.Millisecond) }

// strandUnconfirmed has a majority store a set, whose completion then fails.
func (r setRun) strandUnconfirmed() *pb.BatchPutItem {
	r.peerTap.set(rejecting(isPeerRead))
	defer r.exclude(nil)
	set := r.newSet()
	r.strand(r.stale, set, firstAttempt)
	return set
}

// want checks the values on each majority. It reads the replicas directly, so that no repair can hide a fault.
func (r setRun) want(values ...[]byte) {
	r.Helper()
	for _, pair := range [][2]int{{r.stale, r.a}, {r.stale, r.b}, {r.a, r.b}} {
		if got := r.mergedValues(pair[:]...); !slices.EqualFunc(got, values, slices.Equal) {
			r.Errorf("the owners %v hold %q, want %q", pair, got, values)
		}
	}
}

func (r setRun) mergedValues(nodes ...int) (values [][]byte) {
	var merged causal.State
	for _, node := range nodes {
		merged = causal.Merge(causal.Siblings, merged, r.stored(node))
	}
	for _, v := range merged.Versions {
		if !v.Tombstone {
			values = append(values, v.Value)
		}
	}
	return values
}

// replaceStranded replaces a set with the context that its stale coordinator returns.
func (r setRun) replaceStranded() *pb.BatchPutItem {
	r.exclude([]int{r.a, r.b})
	got, err := r.c.kv(r.stale).Get(r.Context(), &pb.GetRequest{
		Bucket: retryBucket, Key: r.item, Options: &pb.ReadOptions{R: replicaCountLevel(1), Mode: quorumMode(true)},
	})
	r.must(err)
	r.exclude(nil)
	heir := r.newPut()
	heir.Context = got.GetContext()
	_, err = r.send(r.stale, heir, firstAttempt)
	r.must(err)
	return heir
}

func (r setRun) mustSend(node int, put *pb.BatchPutItem, attempt pb.Attempt) *pb.PutResponse {
	r.Helper()
	resp, err := r.send(node, put, attempt)
	r.must(err)
	return resp
}

var setScenarios = map[string]func(setRun){
	"stale coordinator": func(r setRun) {
		set := r.newSet()
		if resp := r.mustSend(r.stale, set, firstAttempt); resp.GetRepeated() || resp.GetVersions() != 1 || len(resp.GetContext()) == 0 {
			r.Errorf("the set returned %v, want a new, only version", resp)
		}
		r.want(set.Value)
	},
	"failed set": func(r setRun) { // the checkers must accept this state
		old := r.latest
		set := r.strandUnconfirmed()
		if got := r.mergedValues(r.a, r.b); len(got) != 2 || string(got[0]) != old || !slices.Equal(got[1], set.Value) {
			r.Errorf("the owners hold %q, want %q and %q", got, old, set.Value)
		}
	},
	"stale coordinator deletes": func(r setRun) {
		r.must(r.deleteAll(r.stale, nil, firstAttempt))
		r.want()
	},
	"stale coordinator of a group": func(r setRun) {
		var sets []*pb.BatchPutItem
		for range 20 {
			sets = append(sets, r.newSet())
		}
		var callers sync.WaitGroup
		for _, set := range sets {
			callers.Go(func() {
				if _, err := r.send(r.stale, set, firstAttempt); err != nil {
					r.Error(err)
				} else if got := r.mergedValues(r.a, r.b); slices.ContainsFunc(got, func(v []byte) bool { return string(v) == r.latest }) {
					r.Errorf("a set has succeeded, but a majority holds %q", got)
				}
			})
		}
		callers.Wait()
	},
	"group beside a failing owner": func(r setRun) { // a replica must be able to reject the stored version as late
		r.age()
		var numStates, numResent atomic.Int32
		r.peerTap.set(rejecting(func(m message) bool {
			if w := m.request.GetWrite(); w != nil {
				numResent.Add(1)
				if state, _ := causal.DecodeState(w.GetState()); w.GetFresh() != 0 && uint64(state.MaxHLC()) != w.GetFresh() {
					r.Errorf("a write names the timestamp %v, which its state lacks", causal.HLC(w.GetFresh()))
				}
			} else if int(m.to) == r.b {
				numStates.Add(int32(len(m.singleWriteStates())))
				return true
			}
			return false
		}))
		const n = 30
		session, err := r.c.kv(r.a).Session(r.Context())
		r.must(err)
		frame := new(pb.SessionRequests)
		for i := range uint64(n) {
			put := &pb.PutRequest{Bucket: retryBucket, Key: r.item, Context: wildcardContext.token}
			frame.Requests = append(frame.Requests, &pb.SessionRequest{Id: i + 1, Body: &pb.SessionRequest_Put{Put: put}})
		}
		r.must(session.Send(frame))
		if time.Sleep(time.Second); numStates.Load() == 0 || numResent.Load() <= numStates.Load() {
			r.Errorf("%d sets were sent as %d states and %d single writes, want them grouped and resent", n, numStates.Load(), numResent.Load())
		}
	},
	"retry": func(r setRun) {
		set := r.strandUnconfirmed()
		r.mustSend(r.a, set, retryAttempt)
		r.want(set.Value)
	},
	"forwarded retry": func(r setRun) {
		set := r.strandUnconfirmed()
		r.mustSend(r.nonOwner, set, retryAttempt)
		r.want(set.Value)
	},
	"undeclared retry in a batch": func(r setRun) {
		set := r.strandUnconfirmed()
		r.usesBatches = true
		r.mustSend(r.a, set, pb.Attempt_ATTEMPT_UNSPECIFIED)
		r.want(set.Value)
	},
	"unpromised retry beside an old value": func(r setRun) {
		r.age()
		set := r.strandUnconfirmed()
		r.promises = false
		r.mustSend(r.nonOwner, set, retryAttempt)
		r.want(set.Value)
	},
	"unpromised retry beside a later write": func(r setRun) {
		r.age()
		set, later := r.newSet(), r.newPut()
		r.mustSend(r.a, set, firstAttempt)
		later.Context = nil
		r.mustSend(r.b, later, firstAttempt)
		r.promises = false
		if _, err := r.send(r.nonOwner, set, retryAttempt); !isUnproven(err) {
			r.Errorf("the retry returned %v, want it refused as unproven", err)
		}
		r.want(set.Value, later.Value)
	},
	"expired attempt": func(r setRun) {
		set, later := r.newSet(), r.newSet()
		r.options.ExpiresMs, r.promises = newExpiry(), false
		r.exclude(r.left)
		r.mustSend(r.a, set, retryAttempt)
		outwait()
		r.exclude(nil)
		later.Context = nil
		r.mustSend(r.stale, later, firstAttempt)
		time.Sleep(2 * time.Second)
		r.mustSend(r.stale, set, firstAttempt)
		r.want(set.Value, later.Value)
	},
	"late first attempt": func(r setRun) {
		set := r.newSet()
		r.peerTap.set(rejecting(func(m message) bool { return isPeerWrite(m) || crossesBorderOf(r.left)(m) }))
		r.strand(r.a, set, retryAttempt)
		r.exclude([]int{r.b})
		r.mustSend(r.stale, set, firstAttempt)
		r.want(set.Value)
	},
	"heir": func(r setRun) {
		r.age()
		set := r.strandUnconfirmed()
		heir := r.replaceStranded()
		r.mustSend(r.b, set, retryAttempt)
		r.want(heir.Value)
	},
	"heir and later write": func(r setRun) {
		r.age()
		set := r.strandUnconfirmed()
		heir, later := r.replaceStranded(), r.newPut()
		later.Context = nil
		r.mustSend(r.a, later, firstAttempt)
		if _, err := r.send(r.b, set, retryAttempt); !isUnproven(err) {
			r.Errorf("the retry returned %v, want it refused as unproven", err)
		}
		r.want([]byte(r.latest), heir.Value, later.Value)
	},
	"overlapping sets": func(r setRun) {
		r.age()
		var reads atomic.Int32
		r.peerTap.set(rejecting(func(m message) bool {
			if isPeerRead(m) {
				reads.Add(1)
			}
			return false
		}))
		var callers sync.WaitGroup
		for i := range 100 {
			callers.Go(func() {
				_, err := r.c.kv(r.a).Put(r.Context(), &pb.PutRequest{Bucket: retryBucket, Key: r.item, Value: []byte{byte(i)}, Context: wildcardContext.token})
				if err != nil {
					r.Error(err)
				}
			})
		}
		callers.Wait()
		if got := r.mergedValues(r.stale, r.a, r.b); len(got) != 1 || reads.Load() > 0 {
			r.Errorf("the sets have made %d reads and left %q, want none and one value", reads.Load(), got)
		}
	},
}

func TestOptimisticSets(t *testing.T) {
	for name, run := range setScenarios {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newRetryRunOfSize(t, 1, siblingsPolicy, new(history.Coverage).Tally(retryChecker), 3)
				r.usesBatches, r.promises = false, true
				r.exclude(r.left)
				r.must(r.apply(r.middle[0], r.newPut(), firstAttempt))
				time.Sleep(5 * time.Millisecond)
				r.exclude(nil)
				run(setRun{r, r.left[0], r.middle[0], r.right[0]})
			})
		})
	}
}

// TestCostOfSet counts what an overwrite takes if the values do not fit in the item caches.
func TestCostOfSet(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const numItems = 40
		var reads, writes, misses atomic.Int64
		r := newScriptedClusterOfSize(t, 3, 0, rejecting(func(m message) bool {
			if isPeerRead(m) {
				reads.Add(1)
			} else {
				writes.Add(1)
			}
			return false
		}), func(c *cluster) {
			for _, m := range c.members {
				m.cfg.ItemCacheBytes, m.cfg.PeerCompression = 4<<20, false // see failRequest
			}
		})
		setAll := func(sign int64) {
			for i := range numItems {
				_, err := r.c.kv(0).Put(t.Context(), &pb.PutRequest{
					Bucket: "default", Key: &pb.ItemKey{PartitionKey: fmt.Append(nil, "item", i)},
					Value: make([]byte, 4000), Context: wildcardContext.token,
				})
				r.must(err)
			}
			time.Sleep(10 * time.Millisecond)
			for node := range 3 {
				misses.Add(sign * r.store(node).Metrics().ItemCacheMisses)
			}
		}
		setAll(-1)
		writes.Store(0)
		if setAll(1); reads.Load() != 0 || writes.Load() != 2*numItems || misses.Load() != 0 {
			t.Errorf("%d sets took %d peer reads, %d peer writes and %d storage reads; want only two writes each",
				numItems, reads.Load(), writes.Load(), misses.Load())
		}
	})
}

// TestSetsRaceWithUpdates requires that no call fails on a healthy cluster, although most sets are unconfirmed and many are
// replaced before their completion.
func TestSetsRaceWithUpdates(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedClusterOfSize(t, 4, 0, nil, func(*cluster) {})
		rng := r.plan.rng("race")
		for node := range 4 {
			r.c.members[node].disk.setFaults(diskFaults{syncDelay: time.Duration(1+4*node) * time.Millisecond})
		}
		for round := range 100 {
			key := &pb.ItemKey{PartitionKey: fmt.Append(nil, "item", round)}
			var callers sync.WaitGroup
			for i := range 9 {
				kv, delay := r.c.kv(rng.IntN(4)), between(rng, 0, time.Duration(1+i)*time.Millisecond)
				callers.Go(func() {
					time.Sleep(delay)
					put := &pb.PutRequest{Bucket: "default", Key: key, Context: wildcardContext.token}
					if i >= 3 {
						got, _ := kv.Get(t.Context(), &pb.GetRequest{Bucket: "default", Key: key, Options: &pb.ReadOptions{R: replicaCountLevel(1)}})
						put.Context = got.GetContext()
					}
					if _, err := kv.Put(t.Context(), put); err != nil {
						t.Errorf("round %d, caller %d: %v", round, i, err)
					}
				})
			}
			callers.Wait()
		}
	})
}
