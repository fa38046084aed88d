package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/replay"
)

// crashPoint identifies a crash point: just before the nth event with the given kind and victim.
type crashPoint struct {
	kind       string
	victim     string // requester, responder, name of the syncing node, or fate of unsynced writes
	occurrence int
}

func (s crashPoint) String() string { return fmt.Sprintf("%s/%s/%d", s.kind, s.victim, s.occurrence) }

// MarshalText and UnmarshalText let a crash point travel to and from a replay's process.
func (s crashPoint) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%q %q %d", s.kind, s.victim, s.occurrence), nil
}

func (s *crashPoint) UnmarshalText(text []byte) error {
	_, err := fmt.Sscanf(string(text), "%q %q %d", &s.kind, &s.victim, &s.occurrence)
	return err
}

const (
	requester = "asks"
	responder = "answers"
)

// roundCrasher counts the steps of a cluster's watermark rounds and crashes a node at one of them.
type roundCrasher struct {
	c *cluster
	// crashAt is the crash point. The zero value disables the crash.
	crashAt crashPoint

	mu         sync.Mutex
	armed      bool
	stepCounts map[crashPoint]int // by kind and victim
	victim     int                // -1 before the crash
}

var antiEntropyKinds = []string{
	"Attest", "Confirm", "RaiseFloors", "ReadClaims", "CompareRoots", "CompareNodes", "CompareItems", "Compare", "Handoff",
}

func (s *roundCrasher) onMessage(m message) tapAction {
	if !slices.Contains(antiEntropyKinds, m.kind) {
		return deliver
	}
	kind, requestHost, replyHost := m.kind, m.from, m.to
	if m.isReply {
		kind, requestHost, replyHost = kind+"Reply", m.to, m.from
	}
	s.recordStep(crashPoint{kind: kind, victim: requester}, int(requestHost))
	s.recordStep(crashPoint{kind: kind, victim: responder}, int(replyHost))
	return deliver
}

// recordStep counts a step and crashes the node if the step is the crash point.
func (s *roundCrasher) recordStep(at crashPoint, node int) {
	s.mu.Lock()
	if !s.armed {
		s.mu.Unlock()
		return
	}
	s.stepCounts[at]++
	at.occurrence = s.stepCounts[at]
	hit := at == s.crashAt && s.victim < 0
	if hit {
		s.victim = node
	}
	s.mu.Unlock()
	if hit {
		s.c.trace.add(hostID(node), "crashes at step %v", at)
		s.c.crash(node, 0)
	}
}

func (s *roundCrasher) setArmed(armed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.armed = armed
}

func (s *roundCrasher) crashedNode() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.victim
}

// rollbackNode is the node whose disk is rolled back in the rebuild scenarios.
const rollbackNode = 3

// TestCrashAtEachWatermarkRoundStep crashes nodes during watermark rounds that repair replicas and purge
// tombstones. It crashes the requester and the responder at each kind of anti-entropy message, and
// each node at WAL syncs. It then repeats this while a node is rebuilt after a disk rollback. Each
// crash loses all unsynced data. After two more rounds, the replicas must have converged and every
// tombstone must be purged.
func TestCrashAtEachWatermarkRoundStep(t *testing.T) {
	long.Test(t)
	for _, rebuilt := range []bool{false, true} {
		t.Run(fmt.Sprint("rebuilt=", rebuilt), func(t *testing.T) {
			counted, _ := roundWithCrash(t, crashPoint{}, rebuilt)
			for _, kind := range antiEntropyKinds {
				if counted[crashPoint{kind: kind, victim: requester}] == 0 && rebuilt == (kind == "ReadClaims") {
					t.Errorf("no %s request was sent", kind)
				}
			}
			for _, at := range selectCrashPoints(counted, rebuilt) {
				t.Run(at.String(), func(t *testing.T) {
					t.Parallel()
					// On the ordinary runtime, step counts vary between runs. If a run ends before this
					// step, retry with an earlier one.
					for crashed := false; !crashed; at.occurrence /= 2 {
						if at.occurrence == 0 {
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
func selectCrashPoints(counted map[crashPoint]int, rebuilt bool) (all []crashPoint) {
	for at, n := range counted {
		if rebuilt && !strings.HasPrefix(at.kind, "ReadClaims") && at.victim != nodeName(rollbackNode) {
			continue
		}
		for _, at.occurrence = range slices.Compact([]int{1, n - n/10}) {
			all = append(all, at)
		}
	}
	slices.SortFunc(all, func(a, b crashPoint) int { return strings.Compare(a.String(), b.String()) })
	return all
}

// roundWithCrash runs the scenario once. It returns the count of each kind of step, and whether the
// crash point was reached.
func roundWithCrash(t *testing.T, at crashPoint, rebuilt bool) (counted map[crashPoint]int, crashed bool) {
	out := replay.Call(t, at, func(t *testing.T, at crashPoint) (out roundResult) {
		bubble.Test(t, func(t *testing.T) { out = runRoundWithCrash(t, at, rebuilt) })
		return out
	})
	return out.Counted, out.Crashed
}

type roundResult struct {
	Counted map[crashPoint]int
	Crashed bool
}

func runRoundWithCrash(t *testing.T, at crashPoint, rebuilt bool) (out roundResult) {
	s := &roundCrasher{crashAt: at, stepCounts: map[crashPoint]int{}, victim: -1}
	r := newScriptedCluster(t, 0, s.onMessage, func(c *cluster) {
		s.c = c
		for _, m := range c.members {
			m.disk.onSync = func() {
				s.recordStep(crashPoint{kind: "sync", victim: nodeName(int(m.host))}, int(m.host))
			}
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
	s.setArmed(true)
	r.advanceClocks(purgeableAge)
	noticed := false
	for deadline := time.Now().Add(2 * roundInterval); time.Now().Before(deadline) && s.crashedNode() < 0; {
		time.Sleep(100 * time.Millisecond)
		if n := r.c.runningNode(rollbackNode); n != nil {
			noticed = noticed || slices.ContainsFunc(n.Store().WatermarkStore().All(), func(c storage.Watermarks) bool { return c.Rebuilding })
		}
	}
	s.setArmed(false)
	if i := s.crashedNode(); i >= 0 {
		out.Crashed = true
		time.Sleep(3 * time.Second)
		r.must(r.c.start(i))
		r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
	} else if noticed != rebuilt {
		t.Errorf("a copy was rebuilt: %v, want %v", noticed, rebuilt)
	}
	r.await("replicas converge and all tombstones are purged", twoRoundsTimeout, r.checkConverged)
	r.checkWatermarks("at the end")
	out.Counted = s.stepCounts
	return out
}

// divergeReplicas creates items and makes their replicas diverge: some are deleted, some are lost by one
// owner, some exist on only one owner, and some have an extra version on one owner. It returns an
// earlier disk snapshot of the node to be rolled back, which never holds a write's only copy.
func (r *scriptedCluster) divergeReplicas() (before *vfs.MemFS) {
	for i := range 24 {
		r.put(fmt.Sprint("item-", i))
	}
	time.Sleep(2 * roundInterval)
	r.await("low watermarks advance", twoRoundsTimeout, func() error { return r.checkWatermarksAtLeast(1) })
	before = r.c.members[rollbackNode].disk.snapshot(0)
	one := func(k storage.Key, i int) int {
		owners := slices.DeleteFunc(r.owners(k), func(at int) bool { return at == rollbackNode })
		return owners[i%len(owners)]
	}
	kept := slices.Clone(r.keys)
	for i, k := range kept {
		switch i % 4 {
		case 0, 1:
			r.deleteItem(k)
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
