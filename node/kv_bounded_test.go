package node_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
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
