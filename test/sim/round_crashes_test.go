package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// step identifies a crash point: just before the nth event with the given kind and victim.
type step struct {
	kind   string
	victim string // requester, responder, name of the syncing node, or fate of unsynced writes
	n      int
}

func (s step) String() string { return fmt.Sprintf("%s/%s/%d", s.kind, s.victim, s.n) }

const (
	requester = "asks"
	responder = "answers"
)

// roundCrasher counts the steps of a cluster's watermark rounds and crashes a node at one of them.
type roundCrasher struct {
	c *cluster
	// at is the crash point. The zero value disables the crash.
	at step

	mu     sync.Mutex
	armed  bool
	count  map[step]int // by kind and victim
	victim int          // -1 before the crash
}

var antiEntropy = []string{
	"Attest", "Confirm", "RaiseFloors", "ReadClaims", "CompareRoots", "CompareNodes", "CompareItems", "Compare", "Handoff",
}

func (s *roundCrasher) onMessage(m message) tapAction {
	if !slices.Contains(antiEntropy, m.kind) {
		return deliver
	}
	kind, asker, answerer := m.kind, m.from, m.to
	if m.isReply {
		kind, asker, answerer = kind+"Reply", m.to, m.from
	}
	s.recordStep(step{kind: kind, victim: requester}, int(asker))
	s.recordStep(step{kind: kind, victim: responder}, int(answerer))
	return deliver
}

// recordStep counts a step and crashes the node if the step is the crash point.
func (s *roundCrasher) recordStep(at step, node int) {
	s.mu.Lock()
	if !s.armed {
		s.mu.Unlock()
		return
	}
	s.count[at]++
	at.n = s.count[at]
	hit := at == s.at && s.victim < 0
	if hit {
		s.victim = node
	}
	s.mu.Unlock()
	if hit {
		s.c.trace.add(hostID(node), "crashes at step %v", at)
		s.c.crash(node, 0)
	}
}

func (s *roundCrasher) arm(armed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.armed = armed
}

func (s *roundCrasher) crashed() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.victim
}

// rollbackNode is the node whose disk is rolled back in the rebuild scenarios.
const rollbackNode = 3

// TestCrashAtEachStep crashes nodes during watermark rounds that repair replicas and purge
// tombstones. It crashes the requester and the responder at each kind of anti-entropy message, and
// each node at WAL syncs. It then repeats this while a node is rebuilt after a disk rollback. Each
// crash loses all unsynced data. After two more rounds, the replicas must have converged and every
// tombstone must be purged.
func TestCrashAtEachStep(t *testing.T) {
	long.Test(t)
	for _, rebuilt := range []bool{false, true} {
		t.Run(fmt.Sprint("rebuilt=", rebuilt), func(t *testing.T) {
			counted, _ := roundWithCrash(t, step{}, rebuilt)
			for _, kind := range antiEntropy {
				if counted[step{kind: kind, victim: requester}] == 0 && rebuilt == (kind == "ReadClaims") {
					t.Errorf("no %s request was sent", kind)
				}
			}
			for _, at := range selectCrashPoints(counted, rebuilt) {
				t.Run(at.String(), func(t *testing.T) {
					t.Parallel()
					// Step counts vary between runs. If a run ends before this step, retry with an
					// earlier one.
					for crashed := false; !crashed; at.n /= 2 {
						if at.n == 0 {
							t.Fatal("no run reached a step of this kind")
						}
						_, crashed = roundWithCrash(t, at, rebuilt)
					}
				})
			}
		})
	}
}

// selectCrashPoints returns the first and a late occurrence of each kind of step. If rebuilt is set, it
// returns only the steps specific to the rebuild.
func selectCrashPoints(counted map[step]int, rebuilt bool) (all []step) {
	for at, n := range counted {
		if rebuilt && !strings.HasPrefix(at.kind, "ReadClaims") && at.victim != nodeName(rollbackNode) {
			continue
		}
		for _, at.n = range slices.Compact([]int{1, n - n/10}) {
			all = append(all, at)
		}
	}
	slices.SortFunc(all, func(a, b step) int { return strings.Compare(a.String(), b.String()) })
	return all
}

// roundWithCrash runs the scenario once. It returns the count of each kind of step, and whether the
// crash point was reached.
func roundWithCrash(t *testing.T, at step, rebuilt bool) (counted map[step]int, crashed bool) {
	synctest.Test(t, func(t *testing.T) {
		s := &roundCrasher{at: at, count: map[step]int{}, victim: -1}
		r := newScriptedCluster(t, 0, s.onMessage, func(c *cluster) {
			s.c = c
			for _, m := range c.members {
				m.disk.onSync = func() { s.recordStep(step{kind: "sync", victim: nodeName(int(m.host))}, int(m.host)) }
			}
		})
		image := r.divergeReplicas()
		if rebuilt {
			time.Sleep(2 * time.Second) // let peers record a timestamp newer than the snapshot
			r.c.crash(rollbackNode, 0)
			r.c.members[rollbackNode].disk.replace(image)
			time.Sleep(3 * time.Second)
			r.must(r.c.start(rollbackNode))
		}
		s.arm(true)
		r.advanceClocks(pastPurgeAge)
		noticed := false
		for over := time.Now().Add(2 * roundEvery); time.Now().Before(over) && s.crashed() < 0; {
			time.Sleep(100 * time.Millisecond)
			if n := r.c.running(rollbackNode); n != nil {
				noticed = noticed || slices.ContainsFunc(n.Store().WatermarkStore().All(), func(c storage.Watermarks) bool { return c.Rebuilding })
			}
		}
		s.arm(false)
		if i := s.crashed(); i >= 0 {
			crashed = true
			time.Sleep(3 * time.Second)
			r.must(r.c.start(i))
			r.must(r.c.awaitReady(healTimeout, r.all()))
		} else if noticed != rebuilt {
			t.Errorf("a copy was rebuilt: %v, want %v", noticed, rebuilt)
		}
		r.await("replicas converge and all tombstones are purged", twoRounds, r.converged)
		r.checkWatermarks("at the end")
		counted = s.count
	})
	return counted, crashed
}

// divergeReplicas creates items and makes their replicas diverge: some are deleted, some are lost by one
// owner, some exist on only one owner, and some have an extra version on one owner. It returns an
// earlier disk snapshot of the node to be rolled back, which never holds a write's only copy.
func (r *scriptedCluster) divergeReplicas() (before *vfs.MemFS) {
	for i := range 24 {
		r.put(fmt.Sprint("item-", i))
	}
	time.Sleep(2 * roundEvery)
	r.await("low watermarks advance", twoRounds, func() error { return r.watermarksReach(1) })
	before = r.c.members[rollbackNode].disk.image(0)
	one := func(k storage.Key, i int) int {
		owners := slices.DeleteFunc(r.owners(k), func(at int) bool { return at == rollbackNode })
		return owners[i%len(owners)]
	}
	kept := slices.Clone(r.keys)
	for i, k := range kept {
		switch i % 4 {
		case 0, 1:
			r.remove(k)
			if i%4 == 1 {
				late := r.key(string(k.Partition) + " late")
				r.putOnOneOwner(one(late, i), late)
			}
		case 2:
			r.must(r.store(one(k, i)).FaultInjector().InjectLoss(context.Background(), k, false))
		case 3:
			r.putOnOneOwner(one(k, i), k)
		}
	}
	return before
}
