package auth

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestGrantsOnDroppedBuckets checks that a grant is listed exactly while it allows reading a bucket's history
// and stream.
func TestGrantsOnDroppedBuckets(t *testing.T) {
	const oldID, newID, label = 0x1f, 0x20, "pay#dropped-1f"
	var clock causal.HLC
	buckets := bucketIDs{"pay": oldID}
	m := newManager(t, 1, &clock, buckets)
	change := func(revoke bool, user, bucket string) {
		t.Helper()
		m.mustGrantOrRevoke(t, revoke, &pb.Grant{To: user, Right: pb.Right_RIGHT_READ, Bucket: bucket},
			&pb.Grant{To: user, Right: pb.Right_RIGHT_MANAGE, Bucket: bucket})
	}
	check := func(user string, want ...string) {
		t.Helper()
		var listed []string
		for _, g := range m.ListGrants() {
			if g.To == user && g.Right == pb.Right_RIGHT_READ {
				listed = append(listed, g.Bucket)
			}
		}
		if !slices.Equal(listed, want) {
			t.Fatalf("%s is listed with %q, want %q", user, listed, want)
		}
		for bucket, id := range map[string]uint64{label: oldID, "pay": newID} {
			for method, req := range map[string]any{
				ArchiveReadMethod: ArchiveReadRequest{Bucket: "pay", BucketID: id},
				StreamReadMethod:  StreamReadRequest{Table: "pay", TableID: id},
			} {
				if err := m.Permissions().Authorize(user, method, req, buckets); (err == nil) != slices.Contains(want, bucket) {
					t.Errorf("%s is listed with %q, but %s of %s returns %v", user, listed, method, bucket, err)
				}
			}
		}
	}

	change(false, "ann", "pay")
	delete(buckets, "pay")
	check("ann", label)
	buckets["pay"] = newID
	check("ann", label)
	change(false, "ann", "pay")
	check("ann", label, "pay")

	change(false, "bob", label)
	check("bob", label)
	change(false, "bob", "pay")
	change(true, "bob", "pay")
	check("bob")

	buckets[label] = 0x21 // a bucket that is named like the label must not shield the grant
	change(true, "ann", label)
	check("ann", "pay")

	for _, bucket := range []string{"pay#dropped-2a", "other#dropped-1f", "pay#dropped-0", "pay#dropped-", "#dropped-1f"} {
		if m.GrantOrRevoke([]*pb.Grant{{To: "ann", Right: pb.Right_RIGHT_READ, Bucket: bucket}}, false) == nil {
			t.Errorf("a grant on the unknown bucket %q was accepted", bucket)
		}
	}
}

func FuzzDroppedLabel(f *testing.F) {
	f.Add("a#dropped-1", uint64(1<<63))
	f.Fuzz(func(t *testing.T, name string, id uint64) {
		ParseDroppedLabel(name)
		if name == "" || id == 0 {
			return
		}
		if gotName, gotID, _ := ParseDroppedLabel(droppedLabel(name, id)); gotName != name || gotID != id {
			t.Errorf("the label of %q, %d is parsed as %q, %d", name, id, gotName, gotID)
		}
	})
}
