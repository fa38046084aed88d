package integration

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// damage writes an item that node i owns, and puts a bad sector into that node's copy.
func (c *healingCluster) damage(i int) (k storage.Key, value []byte) {
	c.t.Helper()
	k.Bucket, value = c.keys[0].Bucket, make([]byte, 64<<10)
	rand.Read(value)
	for owners := []int{}; !slices.Contains(owners, i); owners, _ = c.Owners("default", k.Partition) {
		k.Partition = []byte(rand.Text())
	}
	k.Token = uint64(ring.TokenOf(k.Bucket, k.Partition))
	c.put(0, &pb.PutRequest{Key: &pb.ItemKey{PartitionKey: k.Partition}, Value: value, Options: &pb.WriteOptions{W: levelAll}})
	c.Stop(i)
	c.Start(i) // flushes the log
	<-c.Node(i).Ready()
	c.Stop(i)
	c.CorruptValue(i, value)
	c.Start(i)
	return k, value
}

// failOn reads a damaged item and restarts the node, as a client and a supervisor would. It returns the first
// error other than a storage failure with which the node stops, or nil after the given number of failures.
func (c *healingCluster) failOn(i int, k storage.Key, times int) error {
	c.t.Helper()
	for range times {
		n := c.Node(i)
		select {
		case <-n.Done():
		case <-n.Ready():
			if _, err := n.Store().Get(c.t.Context(), k); err == nil {
				c.t.Fatal("the damaged item is readable")
			}
		}
		<-n.Done()
		_, err := n.Renew()
		must(c.t, err)
		if c.Stop(i); !errors.As(n.Err(), new(*storage.FailedError)) {
			return n.Err()
		}
		time.Sleep(5 * time.Second)
		c.Start(i)
	}
	return nil
}

func (c *healingCluster) crashLoop(times int, nodes ...int) {
	for range times {
		for _, i := range nodes {
			c.Crash(i)
			c.Start(i)
			time.Sleep(4 * time.Second)
		}
	}
}

func (c *healingCluster) checkFlapping(at, of, failures int, ofStorage bool) {
	c.t.Helper()
	status, err := c.ClientAt(at).Status(c.t.Context())
	must(c.t, err)
	if n := status.Nodes[of]; !n.Flapping || n.RecentFailures != failures || n.StorageFailed != ofStorage {
		c.t.Errorf("flapping: %t, %d failures, of storage: %t; want true, %d, %t",
			n.Flapping, n.RecentFailures, n.StorageFailed, failures, ofStorage)
	}
}

// With three nodes, the member must replace itself. With four, it is removed first, and then fails to hand off
// its data. Either way, a machine starts over only once.
func TestHealingRebuildsCorruptNode(t *testing.T) {
	for nodes, secondEnd := range map[int]error{3: nil, 4: node.ErrDamaged} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newHealingCluster(t, testcluster.Options{Nodes: nodes})
				k, value := c.damage(2)
				if err := c.failOn(2, k, 10); !errors.Is(err, node.ErrRebuild) {
					t.Fatalf("the node stopped with %v, want ErrRebuild: %v", err, c.healingStatus(0))
				}
				c.Start(2)
				c.keys = append(c.keys, k)
				c.waitMembers([]int{0, 1, 2, 3}[:nodes]...)
				got, err := c.KV(2).Get(t.Context(), &pb.GetRequest{Key: &pb.ItemKey{PartitionKey: k.Partition}})
				must(t, err)
				if !bytes.Equal(got.GetVersions()[0].GetValue(), value) {
					t.Error("the damaged item has changed")
				}
				if !c.Node(2).Store().HasSetAside() {
					t.Error("the damaged data was deleted")
				}
				k, _ = c.damage(2)
				if err := c.failOn(2, k, 10); !errors.Is(err, secondEnd) {
					t.Fatalf("the second time, the node stopped with %v, want %v", err, secondEnd)
				}
				if secondEnd != nil && !errors.Is(c.TryStart(2), secondEnd) {
					t.Error("the damaged node starts again")
				}
			})
		})
	}
}

func TestCorruptNodeWithoutHealing(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3})
		c.setHealing(&pb.SetSelfHealingRequest{On: proto.Bool(false)})
		k, _ := c.damage(2)
		must(t, c.failOn(2, k, 5))
		c.checkFlapping(0, 2, 5, true)
		c.checkHistory()
	})
}

// These restarts are too fast for gossip to notice.
func TestHealingRemovesCrashingNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		time.Sleep(healingDelay)
		c.crashLoop(3, 3)
		c.checkFlapping(3, 3, 3, false)
		if s := c.healingStatus(3); !strings.Contains(s.GetDetail(), "n4 has been flapping for") {
			t.Errorf("the flapping node reports %v", s)
		}
		c.checkHistory()
		c.crashLoop(1, 3)
		c.waitDeparted(3)
		c.waitMembers(0, 1, 2)
	})
}

func TestHealingRemovesStalledNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		resume := c.StallDisk(3)
		for i := range 20 {
			c.put(0, &pb.PutRequest{Key: key(fmt.Sprint("during-", i), "")})
		}
		c.poll("the removal", func() (bool, any) { return len(c.Node(0).Epoch().Base.Members()) == 3, c.healingStatus(0) })
		resume()
		c.waitDeparted(3)
		c.waitMembers(0, 1, 2)
	})
}

// Raising W during an outage makes each node store a record, which must not block its status.
func TestStatusOfStalledNodeDuringOutage(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3})
		c.Stop(2)
		time.Sleep(1500 * time.Millisecond)
		_, err := c.Admin(0).AlterBucket(t.Context(), &pb.AlterBucketRequest{Name: "default", W: levelAll})
		must(t, err)
		defer c.StallDisk(1)()
		time.Sleep(3 * time.Second)
		if got := c.healingStatus(1).GetDead(); !slices.Equal(got, []string{"n3"}) {
			t.Errorf("the dead members are %v, want n3", got)
		}
	})
}

func TestHealingSparesNodesWithSharedCause(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 5})
		c.crashLoop(4, 3, 4)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n4, n5 keep failing")
		c.waitHeldBack(pb.SelfHealingStatus_STATE_IDLE, "") // n4 counts as recovered before n5 does
		c.crashLoop(3, 0, 1, 2, 3, 4)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_IDLE, "")
		c.checkHistory()
	})
}

func TestCorruptMetadataEndsRestartLoop(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1})
		value := make([]byte, 100)
		rand.Read(value)
		must(t, c.Node(0).Store().SetMeta(metadata.DocumentMetaKey, value))
		c.Stop(0)
		must(t, c.Storage(0).Close()) // flushes the log
		c.CorruptValue(0, value)
		for attempt, want := range []bool{false, true, true} {
			if err := c.TryStart(0); !errors.Is(err, storage.ErrFailed) || node.NeedsOperator(err) != want {
				t.Errorf("start %d returned %v; want a storage failure for which NeedsOperator is %t", attempt, err, want)
			}
		}
	})
}

// Only the peers have recorded that the node may hold the only copies of writes at the former W.
func TestCorruptNodeKeepsWritesAtFormerW(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3})
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", R: levelAll, W: consistencyReplicas(1)})
		k, _ := c.damage(2)
		must(t, c.failOn(2, k, 4))
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", R: consistencyReplicas(2), W: consistencyReplicas(2)})
		if err := c.failOn(2, k, 5); err != nil {
			t.Fatalf("the node stopped with %q, but its peer reports %v", err, c.healingStatus(0))
		}
		c.setHealing(&pb.SetSelfHealingRequest{ExpendableBuckets: []string{"default"}})
		if err := c.failOn(2, k, 5); !errors.Is(err, node.ErrRebuild) {
			t.Fatalf("with an expendable bucket, the node stopped with %v, want ErrRebuild", err)
		}
	})
}
