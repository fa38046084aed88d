package integration

import (
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// crashAndWaitDead crashes a node and waits until all running nodes have marked it dead.
func (c *cluster) crashAndWaitDead(i int) {
	c.t.Helper()
	c.Crash(i)
	for by := range c.Size() {
		if c.Node(by) != nil {
			c.Eventually(c.Name(by)+" finds "+c.Name(i)+" dead", func() bool {
				return c.Liveness(i, by) == pb.Liveness_LIVENESS_DEAD
			})
		}
	}
}

// startAndWaitReady restarts the given nodes and waits until the cluster is ready.
func (c *cluster) startAndWaitReady(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.Start(i)
	}
	c.WaitReady()
}

// stopAll stops all nodes gracefully. It does so concurrently, because each node takes a while to
// notify its peers.
func (c *cluster) stopAll() {
	var stopping sync.WaitGroup
	for i := range c.Size() {
		stopping.Go(func() { c.Stop(i) })
	}
	stopping.Wait()
}

func (c *cluster) waitHintsDrained() {
	c.t.Helper()
	c.Eventually("all hints are delivered", func() bool {
		for i := range c.Size() {
			if c.Node(i) != nil && c.pendingHints(i) != 0 {
				return false
			}
		}
		return true
	})
}

// storedState returns an item's state and the total hint count from a stopped node's disk.
func (c *cluster) storedState(i int, bucket uint64, k *pb.ItemKey) (state causal.State, hints int) {
	c.t.Helper()
	states, hints := c.storedStates(i, bucket, []*pb.ItemKey{k})
	return states[0], hints
}

// storedStates returns the states of several items and the total hint count from a stopped node's
// disk.
func (c *cluster) storedStates(i int, bucket uint64, keys []*pb.ItemKey) (states []causal.State, hints int) {
	c.t.Helper()
	s := c.Storage(i)
	defer s.Close()
	for _, k := range keys {
		state, err := s.Get(context.Background(), storage.Key{
			Bucket: bucket, Token: uint64(ring.TokenOf(bucket, k.GetPartitionKey())), Partition: k.GetPartitionKey(), Sort: k.GetSortKey(),
		})
		if err != nil {
			c.t.Fatalf("storage of %s: %v", c.Name(i), err)
		}
		states = append(states, state)
	}
	for _, h := range s.HintStore().Stats() {
		hints += int(h.Items)
	}
	return states, hints
}

// stopAndCheckReplicas stops all nodes and checks that the owners of each item store identical
// versions, and that other nodes store none.
func (c *cluster) stopAndCheckReplicas(keys ...*pb.ItemKey) {
	c.t.Helper()
	bucket := c.lookUpBucket(0, "default").GetId()
	owners := make([][]int, len(keys))
	for at, k := range keys {
		owners[at], _ = c.Owners("", k.GetPartitionKey())
	}
	c.Settle()
	c.stopAll()
	disks := make([][]causal.State, c.Size())
	for i := range disks {
		hints := 0
		if disks[i], hints = c.storedStates(i, bucket, keys); hints > 0 {
			c.t.Errorf("%d hints on the disk of %s", hints, c.Name(i))
		}
	}
	for at, k := range keys {
		want := disks[owners[at][0]][at]
		if !want.Live() {
			c.t.Errorf("%q: its first owner, %s, has no value", k.GetPartitionKey(), c.Name(owners[at][0]))
		}
		for i := range disks {
			have := disks[i][at]
			if owns := slices.Contains(owners[at], i); owns && have.Digest() != want.Digest() || !owns && len(have.Versions) > 0 {
				c.t.Errorf("%q on the disk of %s (owner: %v): %v, want %v", k.GetPartitionKey(), c.Name(i), owns, have, want)
			}
		}
	}
}

// replicaTrace returns the trace of the given action on a node, or nil if there is none.
func (c *cluster) replicaTrace(x *pb.Explain, node int, action string) *pb.ReplicaTrace {
	for _, r := range x.GetReplicas() {
		if r.GetNode() == c.Name(node) && r.GetAction() == action {
			return r
		}
	}
	return nil
}

// A fallback stores a write for a dead owner, hands it off when the owner returns, and then deletes
// its copy. Until then, sloppy reads find the item on the fallback. A read that reaches the owner
// before the hint does triggers read repair.
func TestHandoffOfOneOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: func(i int, cfg *config.Config) {
			withLongSlowReplicaWait(i, cfg)
			cfg.RepairInterval = 0 // read repair must deliver the missed write
		}})
		k := key("handoff", "s")
		owners, others := c.Owners("", k.GetPartitionKey())
		a, b, deadOwner, fallback := owners[0], owners[1], owners[2], others[0]
		c.crashAndWaitDead(deadOwner)

		put := c.put(a, &pb.PutRequest{
			Key: k, Value: []byte("kept"), Options: &pb.WriteOptions{W: levelAll, Explain: true},
		})
		if put.GetAcknowledged() != 3 || put.GetFallbacks() != 1 {
			t.Errorf("acknowledged %d, of fallbacks %d; want 3 and 1", put.GetAcknowledged(), put.GetFallbacks())
		}
		x := put.GetExplain()
		if x.GetCoordinator() != c.Name(a) || x.GetReceivedBy() != "" || x.GetN() != 3 || x.GetRequired() != 3 || x.GetReceived() != 3 {
			t.Errorf("explain: %v", x)
		}
		if m := c.replicaTrace(x, fallback, "write"); !m.GetFallback() || m.GetHintFor() != c.Name(deadOwner) ||
			m.GetOutcome() != "ok" || m.GetAnsweredUs() == 0 {
			t.Errorf("the fallback's trace: %v", m)
		}
		for _, owner := range []int{a, b} {
			if m := c.replicaTrace(x, owner, "write"); m == nil || m.GetFallback() || m.GetHintFor() != "" ||
				m.GetOutcome() != "ok" || len(m.GetVersions()) != 1 {
				t.Errorf("an owner's trace: %v", m)
			}
		}
		if m := c.replicaTrace(x, deadOwner, "write"); m != nil {
			t.Errorf("the dead owner was asked: %v", m)
		}
		c.waitForHint(fallback, deadOwner)

		got := c.get(others[1], &pb.GetRequest{Key: k, Options: &pb.ReadOptions{R: levelAll, Explain: true}})
		if !slices.Equal(valuesOf(got.GetVersions()), []string{"kept"}) || got.GetAnswered() != 3 || got.GetFallbacks() != 1 {
			t.Errorf("a sloppy read of all: %v", got)
		}
		asked := slices.IndexFunc(got.GetExplain().GetReplicas(), func(m *pb.ReplicaTrace) bool {
			return m.GetNode() == c.Name(fallback) && m.GetFallback() && m.GetHintFor() == c.Name(deadOwner)
		})
		if asked < 0 {
			t.Errorf("the fallback does not show in the trace of the read: %v", got.GetExplain())
		}

		c.Stop(fallback) // so that its hint can't come before the read
		c.startAndWaitReady(deadOwner)
		got = c.get(a, &pb.GetRequest{Key: k, Options: &pb.ReadOptions{R: levelAll, Explain: true}})
		if !slices.Equal(valuesOf(got.GetVersions()), []string{"kept"}) || got.GetFallbacks() != 0 {
			t.Errorf("a read that includes the restarted owner: %v", got)
		}
		repaired := slices.IndexFunc(got.GetExplain().GetReplicas(), func(m *pb.ReplicaTrace) bool {
			return m.GetNode() == c.Name(deadOwner) && m.GetRepaired()
		})
		back := c.replicaTrace(got.GetExplain(), deadOwner, "write-back")
		if repaired < 0 || back == nil {
			t.Errorf("the read did not repair the owner: %v", got.GetExplain())
		}
		c.startAndWaitReady(fallback)
		c.waitHintsDrained()
		c.stopAndCheckReplicas(k)
	})
}

// waitForHint waits until every node reports the hint that one node holds for a down node. It polls,
// because a busy holder may not reply in time.
func (c *cluster) waitForHint(holder, target int) {
	c.t.Helper()
	for _, i := range c.runningNodes() {
		c.Eventually(c.Name(i)+" shows the hint that "+c.Name(holder)+" holds for "+c.Name(target), func() bool {
			ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
			defer cancel()
			resp, err := c.Admin(i).Hints(ctx, &pb.HintsRequest{})
			return err == nil && slices.Equal(resp.GetMissing(), []string{c.Name(target)}) && slices.ContainsFunc(resp.GetHints(), func(h *pb.HintStatus) bool {
				return h.GetHolder() == c.Name(holder) && h.GetTarget() == c.Name(target) && h.GetItems() > 0 && h.GetBytes() > 0
			})
		})
	}
}

// With two and then all three owners down, sloppy writes and reads succeed through fallbacks, while
// strict ones are rejected. After the owners return, each has all the data and the fallbacks have
// none.
func TestHandoffOfAllOwners(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{})
	k := key("orphan", "s")
	owners, others := c.Owners("", k.GetPartitionKey())
	c.put(owners[0], &pb.PutRequest{Key: k, Value: []byte("before"), Options: &pb.WriteOptions{W: levelAll}})
	c.crashAndWaitDead(owners[1])
	c.crashAndWaitDead(owners[2])

	// Use a strict read: on a busy machine, a sloppy read may also query others[0], which has no
	// copy.
	got := c.get(others[0], &pb.GetRequest{
		Key: k, Options: &pb.ReadOptions{R: levelOne, Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
	})
	put := c.put(others[1], &pb.PutRequest{
		Key: k, Value: []byte("one owner"), Context: got.GetContext(),
		Options: &pb.WriteOptions{W: levelAll, Explain: true},
	})
	if put.GetFallbacks() != 2 || put.GetExplain().GetCoordinator() != c.Name(owners[0]) || put.GetExplain().GetReceivedBy() != c.Name(others[1]) {
		t.Errorf("a write with one owner left: %v", put)
	}
	c.checkSloppyRead(others[0], k, "one owner")
	c.wantStrictQuorumUnavailable(owners[0], k, "1")

	c.crashAndWaitDead(owners[0])
	put = c.put(others[0], &pb.PutRequest{Key: k, Value: []byte("no owner"), Context: put.GetContext(), Options: &pb.WriteOptions{Explain: true}})
	if put.GetAcknowledged() != 2 || put.GetFallbacks() != 2 || len(put.GetContext()) == 0 {
		t.Errorf("a write with no owner left: %v", put)
	}
	hinted := map[string]bool{}
	for _, m := range put.GetExplain().GetReplicas() {
		if !m.GetFallback() || m.GetHintFor() == "" || hinted[m.GetHintFor()] {
			t.Errorf("want each fallback to replace a different owner: %v", put.GetExplain())
		}
		hinted[m.GetHintFor()] = true
	}
	c.checkSloppyRead(others[1], k, "no owner")
	c.wantStrictQuorumUnavailable(others[0], k, "0")

	c.startAndWaitReady(owners...)
	c.waitHintsDrained()
	for i := range c.Size() {
		c.checkValues(i, "", k, "no owner")
	}
	c.stopAndCheckReplicas(k)
}

// checkSloppyRead checks the value that a sloppy quorum read returns.
func (c *cluster) checkSloppyRead(at int, k *pb.ItemKey, value string) {
	c.t.Helper()
	got := c.get(at, &pb.GetRequest{Key: k, Options: &pb.ReadOptions{R: levelQuorum}})
	if have := valuesOf(got.GetVersions()); !slices.Equal(have, []string{value}) {
		c.t.Errorf("%q through %s: %q, want %q", k.GetPartitionKey(), c.Name(at), have, value)
	}
}

// wantStrictQuorumUnavailable checks that strict puts and gets are rejected, and that the put's error reports the
// required and live replica counts.
func (c *cluster) wantStrictQuorumUnavailable(at int, k *pb.ItemKey, live string) {
	c.t.Helper()
	_, err := c.tryPut(at, &pb.PutRequest{Key: k, Value: []byte("refused"), Options: &pb.WriteOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT}})
	wantReason(c.t, "a strict put", err, pb.Reason_REASON_QUORUM_UNAVAILABLE)
	if m := errorInfoOf(err).GetMetadata(); m["required"] != "2" || m["live"] != live {
		c.t.Errorf("a strict put: %v, want required 2 and live %s", m, live)
	}
	_, err = c.tryGet(at, &pb.GetRequest{Key: k, Options: &pb.ReadOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT}})
	if reason := reasonOf(err); reason != "QUORUM_UNAVAILABLE" {
		c.t.Errorf("a strict get: %v (reason %q)", err, reason)
	}
}
