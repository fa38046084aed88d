package sim

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	pb "github.com/starling-db/starling/proto/starling/v1"
	sessioncheck "github.com/starling-db/starling/test/check/session"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// sessionScenario runs scripted sessions at R = W = 1 on four nodes without anti-entropy.
type sessionScenario struct {
	*scriptedCluster
	peerTap     *switchableTap
	log         *historyLog
	numSessions int
}

func newSessionScenario(t *testing.T) *sessionScenario {
	w, start := new(switchableTap), time.Now()
	r := newScriptedCluster(t, 0, w.dispatch, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.RepairInterval = 0
		}
	})
	recorder := history.NewRecorder(func() time.Duration { return time.Since(start) })
	log := &historyLog{Recorder: recorder, start: start, trace: r.c.trace, in: new(injector)}
	return &sessionScenario{scriptedCluster: r, peerTap: w, log: log}
}

func (s *sessionScenario) newSession(token bool) *session {
	s.numSessions++
	return &session{
		Session: Session{Bucket: "default", UseSessionToken: token, R: 1, W: 1, Timeout: time.Second, MaxAttempts: 1},
		index:   s.numSessions, c: s.c, log: s.log, rng: s.plan.rng("session", s.numSessions),
		requestIDSource:  newSeededReader(s.plan.rng("ids", s.numSessions)),
		lastWriteContext: map[history.Key]causalContext{},
	}
}

// pinToNode directs the session's requests to one node.
func (s *session) pinToNode(node int) *session {
	s.Nodes = []int{node}
	return s
}

// keyAndPreferenceList returns a key, and all nodes in its preference order: three owners and a fallback.
func (s *sessionScenario) keyAndPreferenceList(name string) (history.Key, []int) {
	owners := s.owners(s.key(name))
	return history.Key{Bucket: "default", Partition: name}, slices.Concat(owners, nodesExcept(4, owners))
}

// setLinks sets the state of all links between a node and its peers.
func (s *sessionScenario) setLinks(node int, state memnet.LinkState) {
	for _, peer := range nodesExcept(4, []int{node}) {
		s.c.setLinkState(link{hostID(node), hostID(peer)}, state)
		s.c.setLinkState(link{hostID(peer), hostID(node)}, state)
	}
}

func (s *sessionScenario) rejectWritesAt(nodes ...int) {
	s.peerTap.set(rejectWrites(new(batchCounts), nodes...))
}

// checkAndReset runs the checker, and expects the given number of operations to have failed with
// SESSION_BEHIND. It then clears the history and the faults.
func (s *sessionScenario) checkAndReset(behind int) {
	s.Helper()
	run := &history.Run{Ops: s.log.Ops()}
	run.Buckets = map[string]history.Bucket{"default": {Policy: history.Siblings, N: 3}}
	for _, v := range sessioncheck.CheckTokens(run) {
		s.Fatal(v)
	}
	for _, op := range run.Ops {
		if op.Outcome == history.Refused && strings.Contains(op.Error, "the session's earlier") && behind > 0 {
			behind--
		} else if op.Outcome != history.Done {
			s.Fatal(formatOp(&op))
		}
	}
	if behind > 0 {
		s.Fatalf("%d more operations should have failed", behind)
	}
	s.log.Recorder = history.NewRecorder(func() time.Duration { return time.Since(s.log.start) })
	s.peerTap.set(nil)
	for _, node := range s.activeNodes() {
		s.setLinks(node, memnet.LinkState{})
	}
	time.Sleep(time.Second)
	s.must(s.c.awaitReady(healTimeout, s.activeNodes()))
}

// TestSessionGuarantees checks that session tokens preserve the session guarantees, such as
// read-your-writes, when a client switches to replicas that have missed writes.
func TestSessionGuarantees(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newSessionScenario(t)
		s.testNoExtraPeerRequests()
		s.testStaleReplicas()
		s.testRetryAtStaleOwner()
		s.testTokenOverflow()
		s.testDataTypes()
		s.testOnlyFallbackHasWrite()
		s.testNetworkPartition()
	})
}

// testNoExtraPeerRequests checks that a session token causes no extra peer requests while all
// replicas are up to date.
func (s *sessionScenario) testNoExtraPeerRequests() {
	count := func(token bool, level int) int64 {
		var n atomic.Int64
		s.peerTap.set(func(m message) tapAction {
			if matchRequests(-1, -1, "Read", "Write", "Forward")(m) {
				n.Add(1)
			}
			return deliver
		})
		sess := s.newSession(token)
		sess.R, sess.W = level, level
		key, nodes := s.keyAndPreferenceList(fmt.Sprint("in step ", token, level))
		for _, node := range nodes {
			from, _ := sess.pinToNode(node).get(key)
			sess.put(key, from)
			time.Sleep(50 * time.Millisecond)
			sess.delete(key, causalContext{})
			time.Sleep(50 * time.Millisecond)
		}
		return n.Load()
	}
	for level := 1; level <= 3; level++ {
		if without, with := count(false, level), count(true, level); with != without || with == 0 {
			s.Errorf("R = W = %d: %d peer requests with a token, %d without", level, with, without)
		}
	}
	s.checkAndReset(0)
}

func (s *sessionScenario) testStaleReplicas() {
	key, nodes := s.keyAndPreferenceList("stale")
	writer, reader, other := s.newSession(true), s.newSession(true), s.newSession(false)
	s.rejectWritesAt(nodes...)
	writer.pinToNode(nodes[0]).put(key, causalContext{})
	writer.pinToNode(nodes[1]).get(key)
	reader.pinToNode(nodes[0]).get(key)
	reader.pinToNode(nodes[1]).get(key)
	if got, _ := other.pinToNode(nodes[1]).get(key); len(got.coveredWrites) > 0 {
		s.Fatal("the second owner is not stale")
	}
	writer.pinToNode(nodes[1]).put(key, causalContext{})
	other.pinToNode(nodes[1]).get(key)
	reader.pinToNode(nodes[2]).put(key, causalContext{})
	other.pinToNode(nodes[2]).get(key)
	from, _ := writer.pinToNode(nodes[3]).get(key)
	writer.delete(key, from) // forwarded
	for _, node := range nodes {
		writer.pinToNode(node).get(key)
	}
	s.checkAndReset(0)
}

// testRetryAtStaleOwner repeats a write at an owner that learns of the first attempt only from the
// token. That owner acknowledges the write, so it must store it.
func (s *sessionScenario) testRetryAtStaleOwner() {
	key, nodes := s.keyAndPreferenceList("retry")
	s.rejectWritesAt(nodes...)
	id, token := s.newSession(true).requestID(), ""
	for i, node := range nodes[:2] {
		resp, err := s.c.kvWithToken(node, &token).Put(s.Context(), &pb.PutRequest{
			Key: keyOf(key), RequestId: id[:], Options: &pb.WriteOptions{W: replicaCountLevel(1)},
		})
		s.must(err)
		if stored := s.state(node, s.key("retry")); resp.GetRepeated() != (i > 0) || !stored.Has(dotOf(resp.GetDot())) {
			s.Fatalf("attempt %d returned {%v} and stored %v", i+1, resp, stored)
		}
	}
	s.checkAndReset(0)
}

// testTokenOverflow checks the session guarantees and the token's size after a session has written or read
// more items than a token can list. One owner misses all of the writes.
func (s *sessionScenario) testTokenOverflow() {
	key, nodes := s.keyAndPreferenceList("full")
	writer, reader := s.newSession(true), s.newSession(true)
	s.rejectWritesAt(nodes[2])
	for i := range sessiontoken.SoftMaxEntries + 3 {
		key.Sort = fmt.Sprint(i)
		writer.pinToNode(nodes[0]).put(key, causalContext{})
		reader.pinToNode(nodes[0]).get(key)
	}
	for _, sess := range []*session{writer, reader} {
		if len(sess.token) > 3533 {
			s.Errorf("a token has %d bytes", len(sess.token))
		}
		sess.pinToNode(nodes[2]).get(key)
	}
	writer.pinToNode(nodes[2]).put(key, causalContext{})
	s.newSession(false).pinToNode(nodes[2]).get(key)
	s.checkAndReset(0)
}

// testDataTypes checks read-your-writes in LWW, merge and counter buckets. With replication blocked, it
// writes through each node in turn and reads through all nodes.
func (s *sessionScenario) testDataTypes() {
	for _, name := range []string{"LWW", "MERGE", "COUNTER"} {
		policy := pb.ConflictPolicy(pb.ConflictPolicy_value["CONFLICT_POLICY_"+name])
		_, err := s.c.admin(0).CreateBucket(s.Context(), &pb.CreateBucketRequest{
			Bucket: &pb.Bucket{Name: name, N: 3, Conflict: policy},
		})
		s.must(err)
		s.rejectWritesAt(s.activeNodes()...)
		token, key, options := "", &pb.ItemKey{PartitionKey: []byte("k")}, &pb.WriteOptions{W: replicaCountLevel(1)}
		for i := range 6 {
			kv, want := s.c.kvWithToken(i%4, &token), []string{fmt.Sprint(i + 1)}
			switch {
			case i == 5:
				_, err = kv.Delete(s.Context(), &pb.DeleteRequest{
					Bucket: name, Key: key, Options: &pb.WriteOptions{W: replicaCountLevel(1), R: replicaCountLevel(1)},
				})
				want = nil
			case name == "COUNTER":
				_, err = kv.call(s.Context(), &pb.GuaranteedRequest{Request: &pb.GuaranteedRequest_Increment{
					Increment: &pb.IncrementRequest{Bucket: name, Key: key, Total: 1, Options: options},
				}})
			default:
				_, err = kv.Put(s.Context(), &pb.PutRequest{
					Bucket: name, Key: key, Value: []byte(want[0]), Options: options,
				})
			}
			s.must(err)
			for _, node := range s.activeNodes() {
				got, err := s.c.kvWithToken(node, new(token)).Get(s.Context(), &pb.GetRequest{
					Bucket: name, Key: key, Options: &pb.ReadOptions{R: replicaCountLevel(1)},
				})
				s.must(err)
				if !slices.EqualFunc(got.GetVersions(), want, func(v *pb.Version, w string) bool {
					return string(v.Value) == w
				}) {
					s.Fatalf("%s: %s returned %v, want %v", name, nodeName(node), got.GetVersions(), want)
				}
			}
		}
		s.checkAndReset(0)
	}
}

// testOnlyFallbackHasWrite isolates the only owner that acknowledged a sloppy write. The session must
// still read the write, from the fallback.
func (s *sessionScenario) testOnlyFallbackHasWrite() {
	key, nodes := s.keyAndPreferenceList("sloppy")
	sess := s.newSession(true)
	sess.R, sess.W = 2, 2
	s.rejectWritesAt(nodes[1], nodes[2])
	sess.pinToNode(nodes[0]).put(key, causalContext{})
	s.setLinks(nodes[0], memnet.LinkState{Cut: true})
	sess.pinToNode(nodes[1]).get(key)
	s.checkAndReset(0)
}

// testNetworkPartition makes a session read an item from an isolated node whose clock is ahead, and then
// switch to the majority side. There, it can write another item, but its read and write of the
// first item must fail with SESSION_BEHIND.
func (s *sessionScenario) testNetworkPartition() {
	key, nodes := s.keyAndPreferenceList("partition")
	sess, otherKey := s.newSession(true), history.Key{Bucket: key.Bucket, Partition: key.Partition, Sort: "other"}
	s.setLinks(nodes[0], memnet.LinkState{Cut: true})
	s.c.members[nodes[0]].clock.jump(200 * time.Millisecond)
	s.newSession(false).pinToNode(nodes[0]).put(key, causalContext{})
	sess.pinToNode(nodes[0]).get(key)
	sess.pinToNode(nodes[1]).put(otherKey, causalContext{})
	sess.get(key)
	sess.put(key, causalContext{})
	s.checkAndReset(2)
}

// TestSessionReadsOwnWrites checks that reads at R = 1 never miss the session's own writes with a
// session token, and sometimes do without one. One node is delayed by 20 ms, and each write is read
// back through every node, starting with that one.
func TestSessionReadsOwnWrites(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		s := &sessionScenario{scriptedCluster: newScriptedCluster(t, 0, nil, func(*cluster) {})}
		s.setLinks(0, memnet.LinkState{Delay: 20 * time.Millisecond})
		control := s.countStaleReads(1000, s.c.kv)
		var token string
		missed := s.countStaleReads(100_000, func(node int) pb.KVClient { return s.c.kvWithToken(node, &token) })
		t.Logf("missed own writes: %d of 100,000 reads with a token, %d of 1,000 without", missed, control)
		if missed > 0 || control == 0 {
			t.Error("want none with a token, and some without")
		}
	})
}

func (s *sessionScenario) countStaleReads(reads int, kv func(node int) pb.KVClient) (missed int) {
	var contexts [16][]byte
	for i := range reads / 4 {
		key, value := &pb.ItemKey{PartitionKey: fmt.Append(nil, reads, i%16)}, fmt.Append(nil, i)
		written, err := kv(1+i%3).Put(s.Context(), &pb.PutRequest{
			Key: key, Value: value, Context: contexts[i%16], Options: &pb.WriteOptions{W: replicaCountLevel(1)},
		})
		s.must(err)
		contexts[i%16] = written.GetContext()
		for node := range 4 {
			got, err := kv(node).Get(s.Context(), &pb.GetRequest{
				Key: key, Options: &pb.ReadOptions{R: replicaCountLevel(1)},
			})
			s.must(err)
			if !slices.ContainsFunc(got.GetVersions(), func(v *pb.Version) bool {
				return slices.Equal(v.Value, value)
			}) {
				missed++
			}
		}
	}
	return missed
}
