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
	g := startSecureNode(t, func(c *config.Config) { c.ItemCacheBytes = 0 })
	g.grant(&pb.Grant{To: "all", Right: pb.Right_RIGHT_READ, Bucket: "default"},
		&pb.Grant{To: "some", Right: pb.Right_RIGHT_READ, Bucket: "default", Prefix: []byte("a")})
	if _, err := g.kvClientFor("admin").Put(t.Context(), &pb.PutRequest{Key: itemKey("a"), Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); g.Store().MerkleTrees().NeedsRecount(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the leaves were not verified")
		}
	}
	b, _ := g.view.Snapshot().Bucket("default")
	id, epoch := g.ID(), g.Ring()
	for user, wantsHash := range map[string]bool{"all": true, "some": false} {
		s := g.openSession(g.kvClientFor(user))
		for call, digestOnly := range []bool{false, true} {
			own := &pb.OwnRequest{
				Bucket: "default", Key: itemKey("a"), NodeId: id[:], Epoch: epoch.Number, BucketId: b.ID, Owners: 1,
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
			if reply := replies.GetReplies()[0]; reply.GetOwn() == nil || len(reply.GetOwn().GetLeafHash()) > 0 != wantsHash {
				t.Errorf("user %s, digest_only %v: %v", user, digestOnly, reply)
			}
		}
	}
}
