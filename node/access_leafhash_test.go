package node

import (
	"testing"
	"time"

	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A leaf hash changes with the item's neighbors, which a grant on a prefix does not cover.
func TestLeafHashRequiresWholeBucket(t *testing.T) {
	t.Parallel()
	t.Run("uncached", func(t *testing.T) { testLeafHashPermission(t, 0) })
	t.Run("cached", func(t *testing.T) { testLeafHashPermission(t, 32<<20) })
}

func testLeafHashPermission(t *testing.T, itemCacheBytes config.Bytes) {
	g := startSecureNode(t, func(c *config.Config) { c.ItemCacheBytes = itemCacheBytes })
	g.grant(&pb.Grant{To: "all", Right: pb.Right_RIGHT_READ, Bucket: "default"},
		&pb.Grant{To: "some", Right: pb.Right_RIGHT_READ, Bucket: "default", Prefix: []byte("a")})
	for deadline := time.Now().Add(time.Minute); g.Store().MerkleTrees().NeedsRecount(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the leaves were not verified")
		}
	}
	b, _ := g.view.Snapshot().Bucket("default")
	id, epoch := g.ID(), g.Epoch()
	for _, user := range []string{"all", "some"} {
		key := itemKey("a " + user)
		if _, err := g.kvClientFor("admin").Put(t.Context(), &pb.PutRequest{Key: key, Value: []byte("v")}); err != nil {
			t.Fatal(err)
		}
		s := g.openSession(g.kvClientFor(user))
		for call, digestOnly := range []bool{false, true} {
			own := &pb.OwnRequest{
				Bucket: "default", Key: key, NodeId: id[:], Epoch: epoch.Number, BucketId: b.ID, Owners: 1,
				Column: uint32(epoch.Column(b.ID, b.ReplicationGroup)), DigestOnly: digestOnly, WantsLeafHash: true,
			}
			req := &pb.SessionRequest{Id: uint64(call), Body: &pb.SessionRequest_Own{Own: own}}
			if err := s.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{req}}); err != nil {
				t.Fatal(err)
			}
			replies, err := s.Recv()
			if err != nil {
				t.Fatal(err)
			}
			wantsHash := user == "all" && (itemCacheBytes == 0 || !digestOnly)
			if reply := replies.GetReplies()[0]; reply.GetOwn() == nil || len(reply.GetOwn().GetLeafHash()) > 0 != wantsHash {
				t.Errorf("user %s, digest_only %v: %v", user, digestOnly, reply)
			}
		}
	}
}
