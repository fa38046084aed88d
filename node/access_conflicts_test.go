package node

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func testConflictSamplesRequireRead(t *testing.T, g *secureNode) {
	const bucket, name = "sampled", "conflict-viewer"
	_, err := pb.NewClusterClient(g.dialClientPort(g.tlsConfigFor(userIdentity("admin"), time.Hour))).
		CreateBucket(t.Context(),
			&pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: bucket, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW}})
	if err != nil {
		t.Fatal(err)
	}
	viewer := pb.NewClusterClient(g.dialClientPort(g.tlsConfigFor(userIdentity(name), time.Hour)))
	check := func(sampleBucket string, want codes.Code) {
		t.Helper()
		req := &pb.GetActivityRequest{Conflicts: &pb.ConflictQuery{SampleBucket: sampleBucket}}
		if _, err := viewer.GetActivity(t.Context(), req); status.Code(err) != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	check("", codes.PermissionDenied)
	g.grant(&pb.Grant{To: name, Right: pb.Right_RIGHT_VIEW})
	check("", codes.OK)
	check(bucket, codes.PermissionDenied)
	g.grant(&pb.Grant{To: name, Right: pb.Right_RIGHT_READ, Bucket: bucket, Prefix: []byte("a")})
	check(bucket, codes.PermissionDenied)
	g.grant(&pb.Grant{To: name, Right: pb.Right_RIGHT_READ, Bucket: bucket})
	check(bucket, codes.OK)
}
