package node

import (
	"bytes"
	"errors"
	"path"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/security/identity"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// countLogLines returns the number of lines in the node's log that contain all parts.
func (g *loginNode) countLogLines(parts ...string) (n int) {
lines:
	for line := range strings.Lines(g.log.String()) {
		for _, part := range parts {
			if !strings.Contains(line, part) {
				continue lines
			}
		}
		n++
	}
	return n
}

func TestEachRefusedAdministrativeCallIsAudited(t *testing.T) {
	t.Parallel()
	g := startLoginNode(t)
	conn := g.dialClientPort(g.tlsConfigFor(userIdentity("app"), time.Hour))
	_, err := pb.NewKVClient(conn).Get(t.Context(), &pb.GetRequest{Key: itemKey("PLANTED")})
	if status.Code(err) != codes.PermissionDenied || g.countLogLines("event=refused") != 1 ||
		g.countLogLines("PLANTED") > 0 {
		t.Errorf("a refused read must be logged without its key: %v\n%s", err, g.log.String())
	}
	refused := 0
	for _, method := range g.grpcMethods() {
		if strings.Contains(method, ".Cluster/") &&
			status.Code(callWithEmptyRequest(t, conn, method)) == codes.PermissionDenied {
			refused++
			if n := g.countLogLines("WARN", "event="+path.Base(method)+" ", "user=app", "outcome=FORBIDDEN"); n != 1 {
				t.Errorf("%s has %d audit entries, want 1", method, n)
			}
		}
	}
	if refused < 30 {
		t.Errorf("only %d methods were refused", refused)
	}
	for range 500 {
		_, _ = pb.NewClusterClient(conn).DropBucket(t.Context(), &pb.DropBucketRequest{Name: "default"})
	}
	if n := g.countLogLines("event=DropBucket target=default user=app"); n < 50 || n > 300 {
		t.Errorf("a flood of 500 calls has %d audit entries", n)
	}
}

// A node checks the caller's permissions before it decodes a large administrative request. The
// request is not valid protobuf, so the error shows whether the node tried to decode it.
func TestLargeAdministrativeRequestsAreAuthorizedFirst(t *testing.T) {
	t.Parallel()
	g := startLoginNode(t)
	request := &emptypb.Empty{}
	request.ProtoReflect().SetUnknown(bytes.Repeat([]byte{0xff}, 1<<20))
	for _, c := range []struct {
		caller       identity.Name
		method, want string
	}{
		{identity.Name{}, pb.Cluster_ChangeRights_FullMethodName, "requires a user certificate"},
		{identity.Name{}, pb.Cluster_Login_FullMethodName, "too large"},
		{userIdentity("app"), pb.Cluster_ChangeRights_FullMethodName, "lacks the admin permission"},
		{userIdentity("app"), pb.Cluster_CreateBucket_FullMethodName, "too large"},
		{userIdentity("app"), pb.Cluster_Ring_FullMethodName, "too large"},
		{userIdentity("admin"), pb.Cluster_ChangeRights_FullMethodName, "failed to decode"},
	} {
		err := g.dialClientPort(g.tlsConfigFor(c.caller, time.Hour)).Invoke(t.Context(),
			c.method, request, &emptypb.Empty{})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s by %q: got %v, want %q", c.method, c.caller.Name, err, c.want)
		}
	}
	for _, event := range []string{"ChangeRights", "CreateBucket"} {
		if n := g.countLogLines("event="+event, "user=app"); n != 1 {
			t.Errorf("the refused %s call has %d audit entries, want 1", event, n)
		}
	}
}

func TestRevokeToken(t *testing.T) {
	t.Parallel()
	g, ctx := startLoginNode(t), t.Context()
	admin := g.mustOpenClient(g.adminCertDir)
	create := func(c *client.Client, user string, ttl time.Duration) (client.Token, *client.Client) {
		token, err := c.CreateToken(ctx, user, ttl)
		if err != nil {
			t.Fatal(err)
		}
		return token, g.mustOpenClient(g.caOnlyDir, client.WithToken(staticSecret(token.Text())))
	}
	g.grant(&pb.Grant{To: "ann", Right: pb.Right_RIGHT_READ, Bucket: "default"})
	stolen, thief := create(admin, "ann", time.Hour)
	child, byChild := create(thief, "ann", time.Minute)
	_, ann := create(admin, "ann", time.Hour)
	_, bob := create(admin, "bob", time.Hour)
	stream, err := pb.NewKVClient(g.dialClientPort(g.tlsConfigFor(identity.Name{}, 0))).Session(
		metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+stolen.Text()))
	if err != nil {
		t.Fatal(err)
	}
	open := &userSession{KV_SessionClient: stream}

	if _, err := bob.RevokeToken(ctx, stolen.ID); !errors.Is(err, client.ErrPermission) {
		t.Errorf("another user revokes the token: %v", err)
	}
	if _, err := ann.RevokeToken(ctx, stolen.ID); !errors.Is(err, client.ErrPermission) {
		t.Errorf("a user without the admin permission revokes an ID: %v", err)
	}
	if _, err := admin.RevokeToken(ctx, stolen.Text()+"A"); !errors.Is(err, client.ErrInvalidArgument) {
		t.Errorf("a damaged token is revoked: %v", err)
	}
	if code, err := open.get("default"); code != codes.OK || err != nil {
		t.Fatalf("a session before the revocation: %v, %v", code, err)
	}

	if id, err := ann.RevokeToken(ctx, stolen.Text()); id != stolen.ID || err != nil {
		t.Fatalf("RevokeToken(%s) = %s, %v", stolen.ID, id, err)
	}
	if code, err := open.get("default"); code != codes.Unauthenticated && status.Code(err) != codes.Unauthenticated {
		t.Errorf("a session after the revocation: %v, %v", code, err)
	}
	for c, want := range map[*client.Client]error{thief: client.ErrPermission, byChild: client.ErrPermission, ann: nil} {
		if _, err := c.ListBuckets(ctx); !errors.Is(err, want) {
			t.Errorf("after the revocation: got %v, want %v", err, want)
		}
	}
	if g.countLogLines("event=CreateToken", " token_id="+child.ID, "caller_token_id="+stolen.ID) != 1 ||
		g.countLogLines("event=RevokeToken", "user=ann", "outcome=done", " token_id="+stolen.ID) != 1 ||
		g.countLogLines("slt1_") > 0 {
		t.Errorf("the audit log must contain the token IDs and no token:\n%s", g.log.String())
	}
}
