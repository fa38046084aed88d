package admin

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/tlsconn"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// isRemovedNodeName reports whether a node with this name has left the ring and no member reuses
// the name. It is false for a node that self-healing removed and may add again.
func (s *securityHandler) isRemovedNodeName(name string) bool {
	snap := s.metadataManager.Snapshot()
	for _, m := range snap.Members() {
		if s.view.Name(m.ID) == name {
			return false
		}
	}
	last, departed := snap.LastDeparture(name)
	return departed && !(last.Automatic && snap.SelfHealing.On)
}

// Sign renews the calling node's certificate. It needs no permission, because the caller is
// authenticated by the node certificate that TLS has verified.
func (s *securityHandler) Sign(ctx context.Context, req *pb.SignRequest) (*pb.SignResponse, error) {
	c := tlsconn.FromContext(ctx)
	if c == nil || !c.UsesTLS || c.Identity.Kind != identity.Node || !c.Expires.After(s.clock.WallTime()) {
		return nil, &rpcerr.Fault{
			Code: codes.Unauthenticated, Reason: pb.Reason_REASON_UNAUTHENTICATED,
			Message: "certificate renewal requires a valid node certificate",
		}
	}
	// The name of a removed node may be reused only with a join token, whose certificate is
	// short-lived. A certificate with a longer lifetime belongs to the removed node itself.
	if s.isRemovedNodeName(c.Identity.Name) &&
		c.PeerCert.NotAfter.Sub(c.PeerCert.NotBefore) > certs.MaxJoinTokenTTL+identity.MaxClockSkew {
		return nil, &rpcerr.Fault{Code: codes.PermissionDenied, Reason: pb.Reason_REASON_FORBIDDEN,
			Message: "node " + c.Identity.Name + " was removed from the cluster; " +
				"to add a new node with that name, create a join token (starling cert token)"}
	}
	reply, err := s.certs.Sign(c.PeerCert, req.GetPublicKey())
	switch {
	case errors.Is(err, certs.ErrNoCAKey):
		return nil, &rpcerr.Fault{
			Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT, Message: err.Error(),
		}
	case err != nil:
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	}
	return reply, nil
}
