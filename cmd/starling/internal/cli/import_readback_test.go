package cli

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/memcluster"
)

func countReads(c *memcluster.Cluster) (n int) {
	for _, node := range c.Nodes {
		n += node.Calls("BatchGet") + node.Calls("Get")
	}
	return n
}

func TestFirstImportReadsNothingBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 5)}
		// Create the bucket in advance. If the import created it, the client might not yet route
		// items to their owners.
		c.mustRun(t, "bucket", "create", "unicode")
		time.Sleep(time.Second) // until all nodes know the bucket
		for _, wantReads := range []bool{false, true} {
			r := importSample(t, c)
			if got := countReads(c.cluster); r.code != 0 || (got > 0) != wantReads {
				t.Fatalf("got %d reads, want any=%t; exit %d: %s", got, wantReads, r.code, r.stderr)
			}
		}
	})
}

// An import must replace an old version even if the coordinator's own replica lacks it. Each
// iteration makes a different owner stale, so one iteration has a stale coordinator.
func TestImportReplacesVersionThatCoordinatorMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3), stdin: `{"id":"k","sort":"s"}`}
		for _, stale := range c.cluster.Nodes {
			bucket := "missed-by-" + stale.Name
			c.mustRun(t, "bucket", "create", bucket)
			item := causal.ItemKey{Bucket: bucketIDOf(t, c, bucket), Partition: []byte("k"), Sort: []byte("s")}
			for _, n := range c.cluster.Nodes {
				if n != stale {
					storeOldVersion(t, n, item)
				}
			}
			c.mustRun(t, "import", bucket, "-", "--partition-key", "id", "--sort-key", "sort")
			if got := countItemsByVersions(t, c, bucket); got[1] != 1 || len(got) != 1 {
				t.Errorf("%s: items by their number of versions: %v", bucket, got)
			}
		}
	})
}

func bucketIDOf(t *testing.T, c cli, name string) uint64 {
	conn, err := grpc.NewClient("passthrough:///"+c.cluster.Nodes[0].Addr, grpc.WithContextDialer(c.cluster.Dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	time.Sleep(time.Second) // until all nodes know the bucket
	list, err := pb.NewClusterClient(conn).ListBuckets(t.Context(), &pb.ListBucketsRequest{})
	for _, b := range list.GetBuckets() {
		if b.GetName() == name {
			return b.GetId()
		}
	}
	t.Fatalf("bucket %s not found: %v", name, err)
	return 0
}

// storeOldVersion writes a version to one node's storage, without replicating it.
func storeOldVersion(t *testing.T, n *memcluster.Node, item causal.ItemKey) {
	dot := causal.Dot{Actor: 1, HLC: causal.HLC(time.Now().UnixMilli()) << 16}
	errs, commit := n.Real().Store().StartMerge(t.Context(), []storage.MergeRequest{{
		Key: replica.StorageKey(item), Policy: causal.Siblings, Group: 3, Epoch: n.Real().Epoch().Number,
		State: causal.State{Versions: []causal.Version{{Dot: dot, Value: []byte("old")}}},
	}})
	if err := errors.Join(errs[0], commit.Wait(t.Context())); err != nil {
		t.Fatal(err)
	}
}
