package integration

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// localReadRequest builds the request that a client-coordinated read sends to a node, using that node's
// view of the ring.
func (c *cluster) localReadRequest(at int, bucket string, k *pb.ItemKey) *pb.OwnRequest {
	b, e, id := c.lookUpBucket(at, bucket), c.Node(at).Epoch(), c.ID(at)
	group := e.Column(b.GetId(), int(b.GetN()))
	return &pb.OwnRequest{
		Bucket: bucket, Key: k, NodeId: id[:], Epoch: e.Number, Column: uint32(group),
		BucketId: b.GetId(), Owners: uint32(e.Replicas(group)/2 + 1),
	}
}

// localRead reads a node's local replica. ok is false if the node tells the client to fall back to Get.
func (c *cluster) localRead(at int, req *pb.OwnRequest) (reply *pb.OwnReply, ok bool) {
	c.t.Helper()
	s := c.openSession(at)
	defer s.cancel()
	s.send(&pb.SessionRequest{Id: 1, Body: &pb.SessionRequest_Own{Own: req}})
	r := s.nextReply()
	if r.GetError() != nil {
		if !strings.Contains(r.GetError().String(), "ask_again_by") {
			c.t.Errorf("%s returned %v, which does not make the client fall back to Get", c.Name(at), r.GetError())
		}
		return nil, false
	}
	return r.GetOwn(), true
}

// wantLocalReadRejected applies change to a copy of req and checks that the node tells the client to fall back
// to Get.
func (c *cluster) wantLocalReadRejected(at int, req *pb.OwnRequest, what string, change func(*pb.OwnRequest)) {
	c.t.Helper()
	other := proto.CloneOf(req)
	change(other)
	if got, ok := c.localRead(at, other); ok {
		c.t.Errorf("%s answers a request %s: %v", c.Name(at), what, got)
	}
}

// TestClientCoordinatedReads checks that an owner serves its local replica to a client only if the
// request matches its own view of the ring, the bucket and the consistency level.
func TestClientCoordinatedReads(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			ManualRebalance: true,
			Configure:       func(i int, cfg *config.Config) { withLongSlowReplicaWait(i, cfg); withFewPartitions(i, cfg) },
		})
		e := c.Node(0).Epoch()
		k, other := key("own", "x"), key("own", "never")
		c.put(0, &pb.PutRequest{Key: k, Value: []byte("v"), Options: &pb.WriteOptions{W: levelAll}})
		owners, others := c.Owners("default", k.GetPartitionKey())
		want := c.get(0, &pb.GetRequest{Key: k})
		var digest []byte
		for _, at := range owners {
			req := c.localReadRequest(at, "default", k)
			got, ok := c.localRead(at, req)
			if item := got.GetItem(); !ok || !slices.Equal(valuesOf(item.GetVersions()), []string{"v"}) || item.GetAnswered() != 2 ||
				len(item.GetContext()) != len(want.GetContext()) {
				t.Fatalf("%s has %v, %v; a get returns %v", c.Name(at), got, ok, want)
			}
			req.DigestOnly = true
			digestReply, ok := c.localRead(at, req)
			if !ok || digestReply.GetItem() != nil || !bytes.Equal(digestReply.GetDigest(), got.GetDigest()) ||
				digest != nil && !bytes.Equal(digest, got.GetDigest()) {
				t.Errorf("%s has the digest %v, %v; its copy comes with %x", c.Name(at), digestReply, ok, got.GetDigest())
			}
			digest = got.GetDigest()
			req.Key = other
			if none, ok := c.localRead(at, req); !ok || !bytes.Equal(none.GetDigest(), make([]byte, 16)) {
				t.Errorf("%s returned %v, %v for an absent item", c.Name(at), none, ok)
			}
		}
		if _, ok := c.localRead(others[0], c.localReadRequest(others[0], "default", k)); ok {
			t.Error("a non-owner served a local read")
		}
		checkMismatchedReadPlans(c, owners, c.localReadRequest(owners[0], "default", k))
		checkLocalReadsDuringRebalance(c, e)
	})
}

func checkMismatchedReadPlans(c *cluster, owners []int, req *pb.OwnRequest) {
	c.t.Helper()
	at, second := owners[0], c.ID(owners[1])
	for what, change := range map[string]func(*pb.OwnRequest){
		"for another node":              func(r *pb.OwnRequest) { r.NodeId = second[:] },
		"for no node":                   func(r *pb.OwnRequest) { r.NodeId = nil },
		"planned at a later epoch":      func(r *pb.OwnRequest) { r.Epoch++ },
		"by another N":                  func(r *pb.OwnRequest) { r.Column++ },
		"by no N":                       func(r *pb.OwnRequest) { r.Column = 0 },
		"for a bucket that was dropped": func(r *pb.OwnRequest) { r.BucketId++ },
		"for no bucket":                 func(r *pb.OwnRequest) { r.Bucket = "nowhere" },
		"with too few owners":           func(r *pb.OwnRequest) { r.Owners = 1 },
		"at another level":              func(r *pb.OwnRequest) { r.R = levelAll },
		"at more than all":              func(r *pb.OwnRequest) { r.R, r.Owners = consistencyReplicas(9), 9 },
		"by datacenter":                 func(r *pb.OwnRequest) { r.R = consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM) },
		"without a key":                 func(r *pb.OwnRequest) { r.Key = nil },
	} {
		c.wantLocalReadRejected(at, req, what, change)
	}
	c.alterBucket(&pb.AlterBucketRequest{Name: "default", R: levelAll})
	c.Eventually("the owner knows the bucket's new R", func() bool { _, ok := c.localRead(at, req); return !ok })
	c.alterBucket(&pb.AlterBucketRequest{Name: "default", R: levelQuorum})
	c.Eventually("the owner knows the bucket's old R", func() bool { _, ok := c.localRead(at, req); return ok })
}

// checkLocalReadsDuringRebalance checks that owners reject client-coordinated reads of a moving
// partition, because the client would compare an incomplete set of owners. Only one of the two
// owners is informed of the rebalance.
func checkLocalReadsDuringRebalance(c *cluster, stable *ring.Epoch) {
	c.t.Helper()
	joint := c.jointEpochForLeave(4, 1)
	moving, staying := c.keysByMovement(joint, true, 1)[0], c.keysByMovement(joint, false, 1)[0]
	owners, _ := c.jointOwners(joint, c.lookUpBucket(0, "default").GetId(), moving)
	stays, _ := c.jointOwners(joint, c.lookUpBucket(0, "default").GetId(), staying)
	old, before := c.localReadRequest(owners[0], "default", moving), c.localReadRequest(stays[0], "default", staying)
	behind := c.localReadRequest(owners[1], "default", moving)
	c.deliverEpoch(joint, owners[0], stays[0])
	if old.GetEpoch() != stable.Number {
		c.t.Fatalf("the ring is at epoch %d", old.GetEpoch())
	}
	c.wantLocalReadRejected(owners[0], old, "planned before the rebalance", func(*pb.OwnRequest) {})
	c.wantLocalReadRejected(owners[0], old, "during the rebalance", func(r *pb.OwnRequest) { r.Epoch = joint.Number })
	if c.Node(owners[1]).Epoch().Number == stable.Number {
		c.wantLocalReadRejected(owners[1], behind, "whose epoch the node has yet to learn", func(r *pb.OwnRequest) { r.Epoch = joint.Number })
	}
	if _, ok := c.localRead(stays[0], before); !ok {
		c.t.Error("an owner refuses an item that does not move")
	}
	left := c.localReadRequest(4, "default", moving)
	after, err := joint.Commit()
	if err != nil {
		c.t.Fatal(err)
	}
	c.deliverEpoch(after, 4, owners[0])
	c.wantLocalReadRejected(4, left, "for an item that it no longer owns", func(*pb.OwnRequest) {})
	c.wantLocalReadRejected(4, left, "for an item that it does not own in the new epoch", func(r *pb.OwnRequest) { r.Epoch = after.Number })
	c.wantLocalReadRejected(owners[0], old, "planned with owners of whom one has left", func(*pb.OwnRequest) {})
}

// TestClientCoordinatedReadAfterDiskRollback checks that a node rejects client-coordinated reads
// after a disk rollback, because it may lack acknowledged writes.
func TestClientCoordinatedReadAfterDiskRollback(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, ManualRebalance: true, Configure: withFewPartitions})
		k := key("own", "")
		c.put(0, &pb.PutRequest{Key: k, Value: []byte("v"), Options: &pb.WriteOptions{W: levelAll}})
		req := c.localReadRequest(0, "default", k)
		if _, ok := c.localRead(0, req); !ok {
			t.Fatal("the node rejected a local read before the disk rollback")
		}
		c.Stop(1)
		c.Stop(2)
		hooks(c.Node(0)).SimulateDiskRollback()
		c.wantLocalReadRejected(0, req, "while it rebuilds", func(*pb.OwnRequest) {})
		c.wantLocalReadRejected(0, req, "for the digest while it rebuilds", func(r *pb.OwnRequest) { r.DigestOnly = true })
	})
}

// TestClientCoordinatedReadOfLargeItem checks that a large item must be fetched with a separate
// Get, so that it does not delay other calls on the session.
func TestClientCoordinatedReadOfLargeItem(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1})
		k := key("large", "")
		c.put(0, &pb.PutRequest{Key: k, Value: make([]byte, 2<<20)})
		s := c.openSession(0)
		s.send(&pb.SessionRequest{Id: 1, Body: &pb.SessionRequest_Own{Own: c.localReadRequest(0, "default", k)}})
		if r := s.expectReply(1, pb.Reason_REASON_VALUE_TOO_LARGE); !strings.Contains(
			status.FromProto(r.GetError()).Message(), "Get",
		) {
			t.Error(r)
		}
	})
}
