package node

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestSessionGuaranteePermissions checks that a request with a session token needs the permission of its
// KV method.
func TestSessionGuaranteePermissions(t *testing.T) {
	t.Parallel()
	g, key := startSecureNode(t, keepDefaultConfig), itemKey("k")
	for _, granted := range []pb.Right{pb.Right_RIGHT_READ, pb.Right_RIGHT_WRITE, pb.Right_RIGHT_DELETE} {
		name := "user" + string(rune('a'+granted))
		g.grant(&pb.Grant{To: name, Right: granted, Bucket: "default"})
		service := pb.NewGuaranteesClient(g.dialClientPort(g.tlsConfigFor(userIdentity(name), time.Hour)))
		_, err := service.GetBounded(t.Context(), &pb.BoundedGetRequest{Get: &pb.GetRequest{Key: key}, MaxStalenessMs: 1})
		if denied := status.Code(err) == codes.PermissionDenied; denied == (granted == pb.Right_RIGHT_READ) {
			t.Errorf("a bounded read with %v: %v", granted, err)
		}
		_, err = service.GetWrittenAt(t.Context(), &pb.WrittenAtGetRequest{
			Bounded: &pb.BoundedGetRequest{Get: &pb.GetRequest{Key: key}, MaxStalenessMs: 1},
		})
		if denied := status.Code(err) == codes.PermissionDenied; denied == (granted == pb.Right_RIGHT_READ) {
			t.Errorf("a read with a written-at level and %v: %v", granted, err)
		}
		for req, needed := range map[*pb.GuaranteedRequest]pb.Right{
			{}: pb.Right_RIGHT_UNSPECIFIED,
			{Request: &pb.GuaranteedRequest_Get{Get: &pb.GetRequest{Key: key}}}:          pb.Right_RIGHT_READ,
			{Request: &pb.GuaranteedRequest_Put{Put: &pb.PutRequest{Key: key}}}:          pb.Right_RIGHT_WRITE,
			{Request: &pb.GuaranteedRequest_Delete{Delete: &pb.DeleteRequest{Key: key}}}: pb.Right_RIGHT_DELETE,

			{Request: &pb.GuaranteedRequest_Increment{Increment: &pb.IncrementRequest{Key: key}}}: pb.Right_RIGHT_WRITE,
		} {
			_, err := service.Call(t.Context(), req)
			if denied := status.Code(err) == codes.PermissionDenied; denied == (needed == granted) {
				t.Errorf("request {%v} with %v: %v", req, granted, err)
			}
		}
	}
}
