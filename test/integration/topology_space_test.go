package integration

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

const (
	rebalanceReserve = 8 << 20
	// streamingFloor is the free space at which streaming to a new owner pauses.
	streamingFloor = rebalanceReserve * 3 / 2
	blobBytes      = 32 << 10
)

// blobCluster is a cluster with simulated disks, and the incompressible values that it has acknowledged.
type blobCluster struct {
	*cluster
	acked []int
	next  int
}

// newBlobCluster starts the given number of members, and has one spare node.
func newBlobCluster(t *testing.T, members int) *blobCluster {
	return &blobCluster{cluster: newCluster(t, testcluster.Options{
		Nodes: members, SpareNodes: 1, DiskBytes: slices.Repeat([]int64{256 << 20}, members+1),
		Configure: func(_ int, cfg *config.Config) {
			cfg.Partitions, cfg.DiskReserve, cfg.MemTableBytes = 16, rebalanceReserve, 1<<20
		},
	})}
}

func blobValue(i int) []byte {
	value := make([]byte, blobBytes)
	_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(value) // Read never fails
	return value
}

// putBlobs attempts n strict quorum writes of new items, and returns how many succeeded.
func (c *blobCluster) putBlobs(n int) (succeeded int) {
	running := c.runningNodes()
	for range n {
		c.next++
		_, err := c.tryPut(running[c.next%len(running)], &pb.PutRequest{
			Key: key(fmt.Sprint("blob", c.next), ""), Value: blobValue(c.next),
			Options: &pb.WriteOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
		})
		if err == nil {
			c.acked = append(c.acked, c.next)
			succeeded++
		}
	}
	return succeeded
}

func (c *blobCluster) mustPutBlobs(n int) {
	c.t.Helper()
	if succeeded := c.putBlobs(n); succeeded < n {
		c.t.Fatalf("%d of %d writes succeeded", succeeded, n)
	}
}

func (c *blobCluster) checkBlobs() {
	c.t.Helper()
	for _, i := range c.acked {
		versions := c.get(0, &pb.GetRequest{Key: key(fmt.Sprint("blob", i), "")}).GetVersions()
		if len(versions) != 1 || !bytes.Equal(versions[0].GetValue(), blobValue(i)) {
			c.t.Fatalf("acknowledged item %d has %d versions, or a wrong value", i, len(versions))
		}
	}
}

func (c *blobCluster) isFull(i int) bool { return c.Node(i).Store().Disk().MeasureSpace().Full }

func (c *blobCluster) describeRing() *pb.DescribeRingResponse {
	c.t.Helper()
	r, err := c.Admin(0).DescribeRing(c.t.Context(), &pb.DescribeRingRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

func (c *blobCluster) progressOf(i int) *pb.MoveProgress {
	for _, m := range c.describeRing().GetMembers() {
		if m.GetName() == c.Name(i) {
			return m.GetProgress()
		}
	}
	return nil
}

// await polls rarely, because these tests wait for minutes of fake time.
func (c *blobCluster) await(what string, cond func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !cond(); time.Sleep(2 * time.Second) {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting until %s: %v", what, c.describeRing())
		}
	}
}

// planOnly replaces the staged changes and returns their plan.
func (c *blobCluster) planOnly(changes ...*pb.RingChange) *pb.PlanChangesResponse {
	c.t.Helper()
	_, err := c.Admin(0).StageChanges(c.t.Context(), &pb.StageChangesRequest{Changes: changes, WithdrawAll: true})
	if err != nil {
		c.t.Fatal(err)
	}
	plan, err := c.Admin(0).PlanChanges(c.t.Context(), &pb.PlanChangesRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	return plan
}

// checkRefused checks that a change is refused because it does not fit on node i.
func (c *blobCluster) checkRefused(i int, change *pb.RingChange) {
	c.t.Helper()
	space := c.planOnly(change).GetSpace()
	isShort := func(s *pb.PlannedSpace) bool { return s.GetName() == c.Name(i) && s.GetMissingBytes() > 0 }
	if !slices.ContainsFunc(space, isShort) {
		c.t.Errorf("the plan for %v shows no shortage on %s: %v", change, c.Name(i), space)
	}
	_, err := c.Admin(0).ApplyChanges(c.t.Context(), &pb.ApplyChangesRequest{})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "node "+c.Name(i)+" needs") {
		c.t.Fatalf("applying %v: %v", change, err)
	}
}

func (c *blobCluster) forceApply() (epoch uint64) {
	c.t.Helper()
	resp, err := c.Admin(0).ApplyChanges(c.t.Context(), &pb.ApplyChangesRequest{Force: true})
	if err != nil {
		c.t.Fatal(err)
	}
	return resp.GetEpoch()
}

// awaitPause waits until node i has streamed as much as fits.
func (c *blobCluster) awaitPause(i int) {
	c.t.Helper()
	fetched := c.progressOf(i).GetBytes()
	c.await(c.Name(i)+" pauses", func() bool {
		time.Sleep(5 * time.Second)
		p, before := c.progressOf(i), fetched
		fetched = p.GetBytes()
		return p.GetMissingSpaceBytes() > 0 && fetched == before
	})
}

// The first node fills up early, and misses more than a drop can make room for.
func TestFullClusterGrows(t *testing.T) {
	long.Test(t)
	for full := 1; full <= 3; full++ {
		t.Run(fmt.Sprint(full, " full"), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testFullClusterGrows(t, full) })
		})
	}
}

func testFullClusterGrows(t *testing.T, full int) {
	c := newBlobCluster(t, 3)
	c.mustPutBlobs(100)
	c.SetDiskFree(0, rebalanceReserve-1)
	c.mustPutBlobs(300)
	for i := 1; i < full; i++ {
		c.SetDiskFree(i, rebalanceReserve+10*blobBytes)
	}
	c.putBlobs(60)
	if full == 3 {
		c.SetDiskFree(2, rebalanceReserve-1)
	}
	var before [3]int64
	for i := range before {
		before[i] = c.Disk(i).FileBytes()
		if c.isFull(i) != (i < full) {
			t.Fatalf("%s is full: %t", c.Name(i), c.isFull(i))
		}
	}

	c.startSpareNodes(3)
	c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3))
	c.await("the first node has dropped its ranges", func() bool { return c.progressOf(0).GetLeftovers() == 0 })
	for i := 1; i < full; i++ {
		c.await(c.Name(i)+" has freed a tenth of its files", func() bool {
			return c.progressOf(i).GetLeftovers() == 0 && c.Disk(i).FileBytes() < before[i]*9/10 && !c.isFull(i)
		})
	}
	c.mustPutBlobs(16)
	c.checkBlobs()

	if missing := c.progressOf(0).GetMissingSpaceBytes(); missing < 100*blobBytes {
		t.Errorf("the node that fell behind waits for only %d bytes", missing)
	}
	c.Disk(0).SetFiller(0)
	c.await("the rebalance has finished", func() bool {
		return !slices.ContainsFunc(c.describeRing().GetMembers(), func(m *pb.RingMember) bool {
			p := m.GetProgress()
			return p.GetRangesDone() < p.GetRanges() || p.GetLeftovers() > 0
		})
	})
}

func TestChangesThatDoNotFit(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newBlobCluster(t, 4)
		c.mustPutBlobs(600)
		leave := c.ringChange(pb.RingChange_KIND_LEAVE, 3)
		for _, s := range c.planOnly(leave).GetSpace() {
			const want = 600 * blobBytes / 4
			if got := s.GetIncomingBytes(); got < want*3/4 || got > want*5/4 || s.GetMissingBytes() > 0 ||
				s.GetFreeAfterBytes() != int64(s.GetFreeBytes()-got) {
				t.Errorf("planned space %v, want about %d incoming bytes that fit", s, want)
			}
		}

		const short = 1
		c.SetDiskFree(short, streamingFloor+2<<20)
		c.startSpareNodes(4)
		c.SetDiskFree(4, streamingFloor+2<<20)
		c.checkRefused(4, c.ringChange(pb.RingChange_KIND_ADD, 4))
		c.checkRefused(4, &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: c.Name(3), With: c.Name(4)})
		c.Stop(4)
		c.checkRefused(short, &pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: c.Name(short), Weight: 9})
		c.checkRefused(short, &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "default", N: 4})
		c.checkRefused(short, leave)

		c.step("a forced change pauses and does not commit", func() {
			epoch := c.forceApply()
			c.awaitPause(short)
			fetched := c.progressOf(short).GetBytes()
			time.Sleep(20 * time.Second)
			r := c.describeRing()
			if r.GetEpoch() != epoch || !strings.Contains(strings.Join(r.GetWaiting(), ""), "disk space on "+c.Name(short)) {
				t.Fatalf("the rebalance does not wait for space: %v", r)
			}
			if more := c.progressOf(short).GetBytes() - fetched; more > 0 {
				t.Errorf("the paused node fetched %d more bytes", more)
			}
			c.checkBlobs() // read repair must not fill the disk either
			c.mustPutBlobs(8)
			if c.isFull(short) {
				t.Fatal("streaming filled the disk")
			}
		})
		c.step("it stays abortable while the node is down", func() {
			c.Stop(short)
			time.Sleep(20 * time.Second)
			if !c.describeRing().GetMoving() {
				t.Fatal("the rebalance committed")
			}
			c.SetDiskFree(short, rebalanceReserve+1<<20) // the restart frees write-ahead logs
			c.startAndWaitReady(short)
		})
		c.step("an abort returns the space", func() {
			used := c.Disk(short).FileBytes()
			if _, err := c.Admin(0).AbortMove(t.Context(), &pb.AbortMoveRequest{}); err != nil {
				t.Fatal(err)
			}
			c.await("the files have shrunk", func() bool {
				return c.progressOf(short).GetLeftovers() == 0 && c.Disk(short).FileBytes() < used-1<<20
			})
		})
		c.step("streaming resumes when there is space", func() {
			c.SetDiskFree(short, streamingFloor+1<<20)
			epoch := c.forceApply()
			c.awaitPause(short)
			c.Disk(short).SetFiller(0)
			c.waitRebalanced(0, epoch+1)
			c.checkBlobs()
		})
	})
}

// After the commit, anti-entropy must not copy the data that streaming left out.
func TestForcedRemovalLeavesSpaceForWrites(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newBlobCluster(t, 4)
		c.mustPutBlobs(600)
		c.Crash(3)
		for i := range 3 {
			c.SetDiskFree(i, streamingFloor+1<<20)
			c.Eventually("the node is dead", func() bool { return c.Liveness(3, i) == pb.Liveness_LIVENESS_DEAD })
		}
		c.checkRefused(0, c.ringChange(pb.RingChange_KIND_REMOVE, 3))
		c.waitRebalanced(0, c.forceApply()+1)
		c.awaitPause(0)
		for i := range 3 {
			// The session may fail, because its merges are rejected.
			a, b := c.ID(i), c.ID((i+1)%3)
			_, _ = c.Admin(i).Compare(t.Context(), &pb.CompareRequest{NodeId: a[:], WithId: b[:]})
		}
		c.checkBlobs()
		time.Sleep(30 * time.Second)
		c.mustPutBlobs(16)
		for i := range 3 {
			if c.isFull(i) || c.progressOf(i).GetMissingSpaceBytes() == 0 {
				t.Errorf("%s is full (%t), or does not wait for space: %v", c.Name(i), c.isFull(i), c.progressOf(i))
			}
		}
	})
}

func TestAutomaticJoinWaitsUntilDataFits(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newBlobCluster(t, 3)
		c.mustPutBlobs(100)
		c.Configure(3, func(cfg *config.Config) { cfg.AutoJoin = true })
		c.Start(3)
		c.SetDiskFree(3, streamingFloor+1<<20)
		c.await("a member refuses the join", func() bool {
			return strings.Contains(c.Log(0)+c.Log(1)+c.Log(2), "node "+c.Name(3)+" needs")
		})
		if epoch := c.describeRing().GetEpoch(); epoch != 0 {
			t.Fatalf("the ring is at epoch %d", epoch)
		}
		checkRemedy := func(want string) {
			t.Helper()
			time.Sleep(30 * time.Second)
			for i := range 3 {
				status, err := c.Admin(i).Status(t.Context(), &pb.StatusRequest{})
				must(t, err)
				if got := status.GetBlockedRebalance().GetRemedy(); got != want {
					t.Errorf("%s reports the remedy %q, want %q", c.Name(i), got, want)
				}
			}
		}
		checkRemedy("free disk space on n4")
		c.Disk(3).SetFiller(0)
		c.waitRebalanced(0, 2)
		checkRemedy("")
	})
}
