package integration

import (
	"errors"
	"flag"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

var boundedOutageFlag = flag.Duration("bounded-outage", 20*time.Second, "how long TestBoundedReadsBesideDeadNodes waits")

const refused = "refused"

// newRegionalCluster starts nodes in eu, us, eu and ap. The bucket "b" has its replicas on the first three.
func newRegionalCluster(t *testing.T) *cluster {
	c := newCluster(t, testcluster.Options{Nodes: 4, Configure: func(i int, cfg *config.Config) {
		cfg.Zone, cfg.Partitions = []string{"eu/a", "us/a", "eu/b", "ap/a"}[i], 8
	}})
	c.createBucket(&pb.Bucket{
		Name: "b", Datacenters: map[string]uint32{"eu": 2, "us": 1},
		W: &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}},
	})
	return c
}

// wantProof writes an item of the bucket "b", and reads it once the write has passed the bound.
func wantProof(t *testing.T, db *client.Client, want string, opts ...client.CallOption) {
	t.Helper()
	const bound = 3 * time.Second
	k := client.NewKey(fmt.Sprint(time.Now().UnixNano()), "")
	if want != refused {
		_, err := db.Put(t.Context(), "b", k, []byte("v"))
		must(t, err)
	}
	time.Sleep(bound + time.Millisecond)
	got, err := db.Get(t.Context(), "b", k, append(opts, client.MaxStaleness(bound), client.WithExplain())...)
	switch {
	case want == refused && errors.Is(err, client.ErrQuorum):
	case err != nil:
		t.Fatalf("got %v, want %s", err, want)
	case got.Explain.StalenessProof != want:
		t.Fatalf("got the proof %s, want %s", got.Explain.StalenessProof, want)
	case !got.Found():
		t.Fatal("the read missed the write")
	}
}

func TestBoundedReadsBesideDeadNodes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, atQuorum := newRegionalCluster(t), client.WrittenAt(client.Quorum)
		time.Sleep(time.Minute) // watermark rounds pass the ring change that created the bucket
		c.Crash(3)
		time.Sleep(*boundedOutageFlag)
		wantProof(t, c.ClientAt(0), "replica")

		for i := range 3 {
			c.Crash(i)
			c.Start(i)
		}
		time.Sleep(20 * time.Second)
		db := c.ClientAt(0)
		wantProof(t, db, "reachable_nodes")

		c.Crash(1)
		time.Sleep(*boundedOutageFlag)
		wantProof(t, db, refused)
		wantProof(t, db, "reachable_nodes", atQuorum)
		c.Crash(2)
		wantProof(t, db, refused, atQuorum)
	})
}

// Until a round has passed a ring change, any node may hold a hint.
func TestBoundedReadSoonAfterRingChange(t *testing.T) {
	for name, dead := range map[string][2]int{"an owner first": {1, 3}, "another node first": {3, 1}} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newRegionalCluster(t)
				db := c.ClientAt(0)
				c.Crash(dead[0])
				time.Sleep(20 * time.Second)
				wantProof(t, db, refused)
				wantProof(t, db, "reachable_nodes", client.WrittenAt(client.Quorum))
				c.Crash(dead[1])
				wantProof(t, db, refused, client.WrittenAt(client.Quorum))
			})
		})
	}
}

// The reads start before the failure is detected, and continue afterward.
func TestBoundedReadBesideFrozenOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRegionalCluster(t)
		db := c.ClientAt(0)
		_, err := db.Put(t.Context(), "b", boundedKey, []byte("v"), client.W(client.All))
		must(t, err)
		time.Sleep(10 * time.Second) // the owners find that the new bucket has nothing to stream
		for _, other := range []int{0, 1, 3} {
			c.SetLinkDelay(2, other, time.Minute)
		}
		for range 20 {
			got, err := pb.NewGuaranteesClient(c.Conn(0)).GetWrittenAt(t.Context(), &pb.WrittenAtGetRequest{
				Bounded:   &pb.BoundedGetRequest{Get: &pb.GetRequest{Bucket: "b", Key: key("k", "")}, MaxStalenessMs: 1},
				WrittenAt: levelAll,
			})
			must(t, err)
			if len(got.Versions) != 1 {
				t.Fatalf("got %v, want one version", got)
			}
			time.Sleep(500 * time.Millisecond)
		}
		c.Heal()
	})
}

// A rebuilding owner may have lost its copy of a write whose other copy is on the dead owner.
func TestBoundedReadBesideRebuildingOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRegionalCluster(t)
		db := c.ClientAt(0)
		rollBack := c.SnapshotDisk(2)
		_, err := db.Put(t.Context(), "b", boundedKey, []byte("v"), client.W(client.All))
		must(t, err)
		time.Sleep(5 * time.Second)
		c.Crash(1)
		c.Crash(2)
		rollBack()
		c.Start(2)
		time.Sleep(20 * time.Second)
		wantProof(t, db, refused, client.WrittenAt(client.Quorum))
	})
}

func TestWrittenAtOptions(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRegionalCluster(t)
		c.createBucket(&pb.Bucket{Name: "memory", Durability: pb.Durability_DURABILITY_MEMORY})
		db, bound := c.Client(), client.MaxStaleness(time.Minute)
		wantInvalid := func(what, bucket string, opts ...client.CallOption) {
			if _, err := db.Get(t.Context(), bucket, boundedKey, opts...); !errors.Is(err, client.ErrInvalidArgument) {
				t.Errorf("%s: got %v, want ErrInvalidArgument", what, err)
			}
		}
		wantInvalid("no bound", "b", client.WrittenAt(client.Quorum))
		wantInvalid("memory durability", "memory", bound, client.WrittenAt(client.All))
		for _, level := range []client.Level{client.Default, client.One, client.LocalQuorum, 4, -100} {
			wantInvalid(fmt.Sprint("the level ", level), "b", bound, client.WrittenAt(level))
		}
		for _, req := range []*pb.WrittenAtGetRequest{
			{WrittenAt: levelAll},
			{Bounded: &pb.BoundedGetRequest{Get: &pb.GetRequest{Key: key("k", "")}, MaxStalenessMs: 1}},
		} {
			if _, err := pb.NewGuaranteesClient(c.Conn(0)).GetWrittenAt(t.Context(), req); status.Code(err) != codes.InvalidArgument {
				t.Errorf("{%v}: got %v, want InvalidArgument", req, err)
			}
		}
	})
}
