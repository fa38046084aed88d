package admission

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxPreAuthRequestBytes is the size up to which an administrative request is decoded before the
// caller's permissions are checked. Small requests are decoded first for two reasons: some
// permissions depend on the request's content, and the audit entry of a refused call names the
// bucket or user in the request. The size is limited because a decoded message can take a hundred
// times its encoded size in memory.
const maxPreAuthRequestBytes = 64 << 10

// ClusterServiceDesc returns the Cluster service descriptor with its handlers wrapped, so that a
// caller is authenticated before its request is received, and authorized before a large request is
// decoded.
func (g *Gate) ClusterServiceDesc() *grpc.ServiceDesc {
	return g.adminServiceDesc(pb.Cluster_ServiceDesc)
}

// adminServiceDesc returns a copy of desc whose unary handlers check the caller before they decode
// the request (see receiveAdminRequest).
func (g *Gate) adminServiceDesc(desc grpc.ServiceDesc) *grpc.ServiceDesc {
	desc.Methods = slices.Clone(desc.Methods)
	for i := range desc.Methods {
		handle, method := desc.Methods[i].Handler, "/"+desc.ServiceName+"/"+desc.Methods[i].MethodName
		desc.Methods[i].Handler = func(srv any, ctx context.Context, receive func(any) error,
			in grpc.UnaryServerInterceptor) (any, error) {
			return handle(srv, ctx, func(req any) error { return g.receiveAdminRequest(ctx, method, req, receive) }, in)
		}
	}
	return &desc
}

// receiveAdminRequest authenticates the caller, then receives the request and decodes it into req.
// A large request is decoded only if the caller has permission for the method.
func (g *Gate) receiveAdminRequest(ctx context.Context, method string, req any, receive func(any) error) error {
	if err := g.checkClusterID(ctx); err != nil {
		return err
	}
	user, err := g.authenticateOrDeny(ctx, method)
	if err != nil {
		return err
	}
	if err := g.authorizeRequestSize(ctx, user, method, declaredRequestSize(ctx)); err != nil {
		return err
	}
	var raw frames.RawMessage
	if err := receive(&raw); err != nil {
		return err
	}
	defer raw.Free()
	if err := g.authorizeRequestSize(ctx, user, method, raw.Len()); err != nil {
		return err
	}
	if err := raw.Decode(req); err != nil {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "failed to decode the request: %v", err)
	}
	return nil
}

// authorizeRequestSize returns an error unless an administrative request of size bytes may be
// decoded. Requests up to maxPreAuthRequestBytes always pass. For a larger request, the caller's
// permission must be checked without decoding. That works for methods that need a cluster-wide
// permission. The other methods have no valid requests that large, so the request is rejected.
func (g *Gate) authorizeRequestSize(ctx context.Context, user, method string, size int) error {
	if size <= maxPreAuthRequestBytes {
		return nil
	}
	if auth.RequiresClusterPermission(method) {
		_, err := g.authorize(ctx, method, nil)
		return err
	}
	err := rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "the request is too large: %d bytes (maximum %d)",
		size, maxPreAuthRequestBytes)
	if user != "" {
		g.auditRefusal(context.WithValue(ctx, callerKey{}, user), method, nil, err)
	}
	return err
}
