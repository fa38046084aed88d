package integration

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

var boundedKey = client.NewKey("k", "")

// newBoundedCluster starts a node in each of three datacenters, and waits for the first polls.
func newBoundedCluster(t *testing.T) *testcluster.Cluster {
	c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
		cfg.Zone, cfg.Partitions = []string{"eu/a", "us/a", "ap/a"}[i], 16
	}})
	time.Sleep(5 * time.Second)
	return c.Cluster
}

func TestBoundedReadOptions(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newBoundedCluster(t)
		db := c.Client()
		for name, option := range map[string]client.CallOption{
			"R": client.R(1), "Strict": client.Strict(), "InSession": client.InSession(db.NewSession()),
			"a zero bound": client.MaxStaleness(0), "a negative bound": client.MaxStaleness(-time.Second),
		} {
			_, err := db.Get(t.Context(), "default", boundedKey, client.MaxStaleness(time.Minute), option)
			if !errors.Is(err, client.ErrInvalidArgument) {
				t.Errorf("with %s: got %v, want ErrInvalidArgument", name, err)
			}
		}
		for _, req := range []*pb.BoundedGetRequest{
			{MaxStalenessMs: 1},
			{Get: &pb.GetRequest{Key: key("k", "")}},
			{Get: &pb.GetRequest{Key: key("k", ""), Options: &pb.ReadOptions{R: levelAll}}, MaxStalenessMs: 1},
		} {
			if _, err := pb.NewGuaranteesClient(c.Conn(0)).GetBounded(t.Context(), req); status.Code(err) != codes.InvalidArgument {
				t.Errorf("{%v}: got %v, want InvalidArgument", req, err)
			}
		}
	})
}

func TestBoundedReadNeedsDatacenters(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		db := newCluster(t, testcluster.Options{Nodes: 1}).Client()
		_, err := db.Get(t.Context(), "default", boundedKey, client.MaxStaleness(time.Minute))
		if !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("got %v, want ErrInvalidArgument", err)
		}
	})
}

// A node that is cut off answers for as long as its proof lasts, but not after a rollback that no peer
// could report to it.
func TestBoundedReadOnIsolatedNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newBoundedCluster(t)
		want := func(bound time.Duration, code codes.Code) {
			t.Helper()
			req := &pb.BoundedGetRequest{Get: &pb.GetRequest{Key: key("k", "")}, MaxStalenessMs: uint64(bound.Milliseconds())}
			_, err := pb.NewGuaranteesClient(c.Conn(0)).GetBounded(t.Context(), req)
			if status.Code(err) != code || err != nil && !strings.Contains(err.Error(), "staleness") {
				t.Errorf("the bound %v: got %v, want %v", bound, err, code)
			}
		}
		rollBack := c.SnapshotDisk(0)
		c.Isolate(0)
		time.Sleep(20 * time.Second)
		want(time.Hour, codes.OK)
		want(19*time.Second, codes.Unavailable)
		c.Crash(0)
		rollBack()
		c.Start(0)
		time.Sleep(time.Minute)
		want(time.Hour, codes.Unavailable)
	})
}

// A former owner can still have watermarks after it has deleted its copy of an item.
func TestBoundedReadBesideFormerOwners(t *testing.T) {
	const written, purged, partitionBits = 1 << 20, 1 << 40, 4
	type itemCopy struct {
		hasVersion                bool
		lowWatermark, gcThreshold causal.HLC
	}
	holder, purger := itemCopy{hasVersion: true}, itemCopy{lowWatermark: purged, gcThreshold: purged}
	for name, copies := range map[string][3]itemCopy{ // the owner comes first, and is right
		"live on a new owner":      {holder, purger, {}},
		"purged by the owner":      {purger, holder, {lowWatermark: purged}},
		"purged by a former owner": {{}, holder, purger},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := &cluster{newBoundedCluster(t), t}
				c.createBucket(&pb.Bucket{Name: "single", N: 1})
				k := replica.StorageKey(causal.ItemKey{Bucket: hooks(c.Node(0)).BucketID("single"), Partition: []byte("k")})
				state := causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: written}, Value: []byte("v")}}}
				owners, _ := c.Owners("single", k.Partition)
				for i, held := range copies {
					store := c.Node((owners[0] + i) % 3).Store()
					if held.hasVersion {
						must(t, store.Merge(t.Context(), []storage.MergeRequest{{Key: k, State: state, Sync: true}})[0])
					}
					must(t, store.WatermarkStore().Set(t.Context(), partitionBits, []storage.Watermarks{{
						Group: 1, Partition: int(k.Token >> (64 - partitionBits)),
						LowWatermark: held.lowWatermark, GCThreshold: held.gcThreshold,
					}}))
				}
				reader := (owners[0] + 1) % 3
				c.SetLinkDelay(owners[0], reader, 50*time.Millisecond) // the owner answers last
				got, err := pb.NewGuaranteesClient(c.Conn(reader)).GetBounded(t.Context(), &pb.BoundedGetRequest{
					Get: &pb.GetRequest{Bucket: "single", Key: key("k", "")}, MaxStalenessMs: 1,
				})
				must(t, err)
				if found := len(got.GetVersions()) > 0; found != copies[0].hasVersion {
					t.Errorf("found the item: %v, want %v", found, !found)
				}
			})
		})
	}
}
