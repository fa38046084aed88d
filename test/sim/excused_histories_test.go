package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/check/converged"
	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/durable"
	"github.com/starling-db/starling/test/check/item"
	sessioncheck "github.com/starling-db/starling/test/check/session"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// excuseScenario makes real nodes produce a history of one item that a checker excuses. If the product
// stops producing such a history, remove the excuse together with its test.
type excuseScenario struct {
	*sessionScenario
	item history.Key
	// ownerA, ownerB, ownerC and fallback are the item's preference list.
	ownerA, ownerB, ownerC, fallback int
	// omitsAttempt sets Session.OmitsAttempt in new sessions.
	omitsAttempt bool
}

// newExcuseScenario starts four nodes. A repair interval of zero disables anti-entropy and tombstone GC.
func newExcuseScenario(t *testing.T, repairInterval time.Duration) *excuseScenario {
	peerTap, start := new(switchableTap), time.Now()
	r := newScriptedCluster(t, 0, peerTap.dispatch, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.RepairInterval = repairInterval
		}
	})
	recorder := history.NewRecorder(func() time.Duration { return time.Since(start) })
	log := &historyLog{Recorder: recorder, start: start, trace: r.c.trace, in: new(injector)}
	s := &excuseScenario{sessionScenario: &sessionScenario{scriptedCluster: r, peerTap: peerTap, log: log}}
	key, nodes := s.keyAndPreferenceList("item")
	s.item, s.ownerA, s.ownerB, s.ownerC, s.fallback = key, nodes[0], nodes[1], nodes[2], nodes[3]
	return s
}

// client returns a session that sends quorum requests to one node. It first lets time pass, so that the
// history orders the session's operations after the earlier ones.
func (s *excuseScenario) client(node int, strict bool) *session {
	time.Sleep(10 * time.Millisecond)
	sess := s.newSession(false).pinToNode(node)
	sess.R, sess.W, sess.Strict, sess.OmitsAttempt = 2, 2, strict, s.omitsAttempt
	return sess
}

// deleter is like client, but its sloppy deletes also succeed on a side of a partition that has only one owner.
func (s *excuseScenario) deleter(node int, strict bool) *session {
	sess := s.client(node, strict)
	sess.DeletesAtOne, sess.Timeout = !strict, retryCallTimeout
	return sess
}

// setSplit cuts or restores the links between the given nodes and the others.
func (s *excuseScenario) setSplit(cut bool, side ...int) {
	for _, from := range side {
		for _, to := range nodesExcept(4, side) {
			s.setPartitioned(hostID(from), hostID(to), cut)
		}
	}
}

// heal ends a network partition and waits for hinted handoff.
func (s *excuseScenario) heal(side ...int) {
	s.setSplit(false, side...)
	s.must(s.c.awaitReady(healTimeout, s.activeNodes()))
	time.Sleep(10 * time.Second)
}

// lastOp returns the latest operation, which must have the given outcome.
func (s *excuseScenario) lastOp(want history.Outcome) history.Op {
	s.Helper()
	ops := s.log.Ops()
	op := ops[len(ops)-1]
	if op.Outcome != want {
		s.Fatalf("want the outcome %s: %s", want, formatOp(&op))
	}
	return op
}

// expectVersions reads the item from all owners, and expects the versions of the given writes.
func (s *excuseScenario) expectVersions(writes ...history.Op) []history.Version {
	s.Helper()
	reader := s.client(s.ownerB, true)
	reader.R = 3
	reader.get(s.item)
	read := s.lastOp(history.Done)
	if !slices.EqualFunc(read.Versions, writes, func(v history.Version, w history.Op) bool { return v.Write == w.Write }) {
		s.Fatalf("want the versions of %+v: %s", writes, formatOp(&read))
	}
	return read.Versions
}

// expectExcuses runs all checkers on the history so far, which must end with a read of all owners. It
// expects no violation, and the given number of cases of one excuse.
func (s *excuseScenario) expectExcuses(checker string, excuse history.Excuse, want int) {
	s.Helper()
	final := history.FinalState{Key: s.item, Read: s.lastOp(history.Done).Versions}
	run := &history.Run{
		Buckets: map[string]history.Bucket{"default": {Policy: history.Siblings, N: 3}},
		Ops:     mergeAttempts(s.log.Ops()), Coverage: new(history.Coverage),
	}
	time.Sleep(time.Second) // wait for read repair
	for _, node := range []int{s.ownerA, s.ownerB, s.ownerC} {
		final.Copies = append(final.Copies, s.replica(node))
		for _, w := range s.store(node).WatermarkStore().All() {
			run.PurgedBefore = max(run.PurgedBefore, causal.PurgeBefore(w.GCThreshold, 0))
		}
	}
	run.Finals = []history.FinalState{final}
	for _, v := range check.All(run) {
		s.Error(v)
	}
	if got := run.Coverage.Excused[checker][excuse]; got != want {
		s.Errorf("%s excused %d cases as %q, want %d:\n%v", checker, got, excuse, want, run.Coverage)
	}
}

// awaitPurge waits until every owner stores only one version of the item.
func (s *excuseScenario) awaitPurge() {
	s.await("the purge", 5*time.Minute, func() error {
		for _, node := range []int{s.ownerA, s.ownerB, s.ownerC} {
			if got := s.replica(node).Versions; len(got) != 1 {
				return fmt.Errorf("%s stores %v", nodeName(node), got)
			}
		}
		return nil
	})
}

func (s *excuseScenario) replica(node int) history.ReplicaState {
	replica := history.ReplicaState{Node: nodeName(node), Owner: true}
	state := s.state(node, s.key(s.item.Partition)).WithoutWatermarks()
	if !state.IsEmpty() {
		replica.State = causal.AppendState(nil, state)
	}
	for _, v := range state.Versions {
		replica.Versions = append(replica.Versions, history.Version{
			Write: history.IDOf(v.RequestID), Dot: v.Dot, Value: string(v.Value), Tombstone: v.Tombstone,
		})
	}
	return replica
}

// TestExcusedDeleteAppliedTwice shows a write that begins before a call returns. A delete without a context, at R=1,
// is applied and superseded on one side of a network partition, but its response is lost. Its retry on the other side
// deletes a put that began in between, and no trace of either the put or the retry remains.
func TestExcusedDeleteAppliedTwice(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newExcuseScenario(t, 0)
		s.setSplit(true, s.ownerA, s.fallback)
		time.Sleep(detectionTime)
		deleter := s.deleter(s.ownerA, false)
		deleter.promises = true
		op := deleter.newOp(history.Delete, s.item)
		id := deleter.prepareWrite(op, causalContext{})
		send := func(ctx context.Context) (*pb.PutResponse, error) { return deleter.sendOnce(ctx, op, id, nil) }
		s.log.Begin(op)
		_, err := deleter.retry(op, send)
		s.must(err)
		second, _ := s.deleteAndPut(false)
		deleter.pinToNode(s.ownerB)
		resp, err := deleter.retry(op, send)
		outwait()
		deleter.finishWrite(op, resp, err)
		if retry := s.lastOp(history.Done); retry.Repeated {
			t.Fatalf("the retry was recognized: %s", formatOp(&retry))
		}
		s.heal(s.ownerA, s.fallback)
		s.expectVersions()
		s.expectExcuses(durable.Name, history.RepeatedDelete, 1)
		if got := s.replica(s.ownerB).Versions; len(got) != 1 || got[0].Write != second.Write {
			t.Errorf("an owner stores %v, want only the second delete", got)
		}
	})
}

// TestLateDeleteIsRefused is TestExcusedDeleteAppliedTwice with a call that has returned. Its delayed attempt has no
// promise, and cannot rule out that the other side has acknowledged the delete.
func TestLateDeleteIsRefused(t *testing.T) {
	for name, omitsAttempt := range map[string]bool{"retry": false, "undeclared": true} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newExcuseScenario(t, 0)
				s.omitsAttempt = omitsAttempt
				s.setSplit(true, s.ownerA, s.fallback)
				time.Sleep(detectionTime)
				second, put := s.repeatDeleteAfterPut(s.ownerB, false, history.Refused)
				s.heal(s.ownerA, s.fallback)
				s.expectVersions(second, put)
				s.expectExcuses(durable.Name, history.RepeatedDelete, 0)
			})
		})
	}
}

// TestStrictDeleteIsAppliedOnce shows why the checkers do not excuse a strict delete. Its retry spares
// the put, even on a coordinator that has missed all three writes.
func TestStrictDeleteIsAppliedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newExcuseScenario(t, 0)
		s.rejectWritesAt(s.ownerC)
		second, put := s.repeatDeleteAfterPut(s.ownerC, true, history.Done)
		s.peerTap.set(nil)
		s.expectVersions(second, put)
		s.expectExcuses(durable.Name, history.RepeatedDelete, 0)
	})
}

// deleteAndPut deletes the item through ownerA, and puts a value through ownerB. The put's request ID is from a slow
// clock, so it does not show that the put came last.
func (s *excuseScenario) deleteAndPut(strict bool) (del, put history.Op) {
	s.deleter(s.ownerA, strict).delete(s.item, causalContext{})
	del = s.lastOp(history.Done)
	writer := s.client(s.ownerB, strict)
	writer.ClockOffset = -300 * time.Millisecond
	writer.put(s.item, causalContext{})
	put = s.lastOp(history.Done)
	time.Sleep(10 * time.Millisecond)
	return del, put
}

// repeatDeleteAfterPut deletes the item through ownerA, calls deleteAndPut, and repeats the first delete through a node.
func (s *excuseScenario) repeatDeleteAfterPut(node int, strict bool, want history.Outcome) (second, put history.Op) {
	deleter := s.deleter(s.ownerA, strict)
	deleter.delete(s.item, causalContext{})
	s.lastOp(history.Done)
	second, put = s.deleteAndPut(strict)
	deleter.pinToNode(node).resendOldWrite()
	s.lastOp(want)
	return second, put
}

// strandAndDelete leaves the first attempt of a put on an isolated owner, and retries it after 20 ms. It overwrites
// the item until that evicts the request ID, deletes the item, and lets the owner return. All quorums are strict.
func (s *excuseScenario) strandAndDelete() (retry, del history.Op) {
	writer := s.client(s.ownerA, true)
	s.setSplit(true, s.ownerA)
	writer.Timeout = 20 * time.Millisecond
	writer.put(s.item, causalContext{})
	s.lastOp(history.Unknown)
	writer.Timeout = time.Second
	writer.pinToNode(s.ownerB).resendOldWrite()
	retry = s.lastOp(history.Done)
	for range 130 {
		time.Sleep(time.Millisecond) // request IDs are ordered by their milliseconds
		writer.put(s.item, writer.lastWriteContext[s.item])
	}
	writer.delete(s.item, writer.lastWriteContext[s.item])
	del = s.lastOp(history.Done)
	s.heal(s.ownerA)
	return retry, del
}

// TestDeclaredStrandedRetry shows why the checkers do not excuse a retry that says that it is one.
func TestDeclaredStrandedRetry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newExcuseScenario(t, 0)
		s.strandAndDelete()
		s.expectVersions()
		s.expectExcuses(deleted.Name, item.DeletedDuplicate, 0)
	})
}

// TestExcusedStrandedRetry sends an undeclared retry so early that it passes for a first attempt. The value
// returns with the isolated owner, outlives the tombstone, and stays until a delete that has read it.
func TestExcusedStrandedRetry(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		s := newExcuseScenario(t, roundInterval)
		s.omitsAttempt = true
		retry, del := s.strandAndDelete()
		if got := s.expectVersions(retry, del); got[0].Dot == retry.Dot {
			t.Fatalf("the acknowledged copy %v has returned, want the first attempt", retry.Dot)
		}
		s.awaitPurge()
		s.expectVersions(retry)
		s.expectExcuses(deleted.Name, item.DeletedDuplicate, 5) // the read, the final read and three owners

		s.client(s.ownerC, true).delete(s.item, causalContext{})
		s.expectVersions()
		s.expectExcuses(deleted.Name, item.DeletedDuplicate, 1)
	})
}

// TestExcusedDuplicateWithoutTouch retries a touched write of a last-write-wins item at W = 1, through an isolated
// fallback. Its call is still open, so the duplicate wins. It inherits the touch, unless another write
// has replaced the touched attempt in the meantime.
func TestExcusedDuplicateWithoutTouch(t *testing.T) {
	for name, want := range map[string]history.Excuse{"required": history.NoExcuse, "replaced": replacedBetweenAttempts} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { testDuplicateWithoutTouch(t, want) })
		})
	}
}

func testDuplicateWithoutTouch(t *testing.T, want history.Excuse) {
	s := newExcuseScenario(t, 0)
	s.useLWWBucket()
	var nodes []int
	s.item, nodes = s.keyAndPreferenceList("item")
	s.item.Bucket, s.ownerA, s.fallback = "last", nodes[0], nodes[3]
	time.Sleep(time.Second) // all nodes learn of the bucket
	writer, other := s.client(s.ownerA, false), s.client(s.ownerA, true)
	writer.Bucket, writer.W, other.Bucket = "last", 1, "last"
	writer.put(s.item, causalContext{})
	first := s.lastOp(history.Done)
	other.touch(s.item)
	if want == replacedBetweenAttempts {
		other.put(s.item, causalContext{})
	}
	s.setSplit(true, s.fallback)
	time.Sleep(detectionTime)
	writer.promises = true
	writer.pinToNode(s.fallback).resendOldWrite()
	duplicate := s.lastOp(history.Done)
	s.heal(s.fallback)

	replica, touch := s.replica(s.ownerA), other.touches[0]
	if duplicate.Dot == first.Dot || replica.Versions[0].Dot != duplicate.Dot {
		t.Fatalf("an owner stores %v, want a duplicate of %s", replica.Versions, formatOp(&first))
	}
	expiresAtMs, excuse := touch.expiryAt(replica, first.Write, s.log.Ops())
	if excuse != want {
		t.Errorf("the excuse is %q, want %q", excuse, want)
	}
	if hasTouch := expiresAtMs >= touch.expiresAtMs; hasTouch != (want == history.NoExcuse) {
		t.Errorf("with the excuse %q, the duplicate has the touch: %t", want, hasTouch)
	}
}

// TestExcusedPurgeBesideSibling shows correct behavior. Tombstone GC removes a tombstone although the
// item has a live sibling, so a later read lacks a version that an earlier one returned.
func TestExcusedPurgeBesideSibling(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		s := newExcuseScenario(t, roundInterval)
		writer := s.client(s.ownerA, true)
		writer.put(s.item, causalContext{})
		from := writer.lastWriteContext[s.item]
		s.client(s.ownerA, true).put(s.item, causalContext{})
		sibling := s.lastOp(history.Done)
		writer.delete(s.item, from)
		s.expectVersions(sibling, s.lastOp(history.Done))
		s.awaitPurge()
		s.expectVersions(sibling)
		s.expectExcuses(sessioncheck.Name, sessioncheck.PurgedBesideSibling, 1)
	})
}

// TestExcusedMarkWithoutHint shows correct behavior. A lookup that fails has marked one owner. It creates no
// version, so the others do not need the mark, and get it only from a repair.
func TestExcusedMarkWithoutHint(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newExcuseScenario(t, 0)
		s.peerTap.set(func(m message) tapAction {
			if matchRequests(s.ownerA, -1, "Read", "Forward")(m) {
				return failRequest
			}
			return deliver
		})
		writer := s.client(s.ownerA, true)
		put := writer.newPut(s.item)
		id := writer.prepareWrite(put, causalContext{})
		writer.recordAttempt(put, context.DeadlineExceeded) // the first attempt never arrives
		writer.send(put, id, nil)
		s.peerTap.set(nil)
		s.heal()
		final := history.FinalState{Copies: []history.ReplicaState{s.replica(s.ownerA), s.replica(s.ownerB)}}
		for _, final.CopiesPrecedeRead = range []bool{true, false} {
			got := converged.Check(&history.Run{Finals: []history.FinalState{final}})
			if (len(got) == 0) != final.CopiesPrecedeRead {
				t.Errorf("with CopiesPrecedeRead = %t, the violations are %v", final.CopiesPrecedeRead, got)
			}
		}
		s.expectVersions()
		s.expectExcuses(converged.Name, converged.UnhintedMark, 0)
	})
}
