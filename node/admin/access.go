package admin

import (
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/security"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// securityHandler manages permissions, passwords, tokens, shared keys and node certificates.
type securityHandler struct {
	clock           *causal.Clock
	admission       *admission.Gate
	metadataManager *metadata.Manager
	view            *cluster.View
	access          *security.Access
	keys            *security.Keys
	certs           *certs.Manager
}

// ChangeRights grants or revokes permissions of users and roles.
func (s *securityHandler) ChangeRights(
	ctx context.Context, req *pb.ChangeRightsRequest,
) (*pb.ChangeRightsResponse, error) {
	// Authorize the caller even if permissions are not enforced, because the grants take effect
	// when enforcement is turned on.
	if _, err := s.access.PasswordAuthenticator(); err == nil {
		if _, _, err := s.authorizeCredentialChange(ctx, pb.Cluster_ChangeRights_FullMethodName, req); err != nil {
			return nil, err
		}
	}
	// A revocation for an unknown user or role is recorded even though the call returns an error:
	// tokens may have been issued for the name, or the name may have been granted permissions on
	// the other side of a network partition.
	unknown := slices.IndexFunc(req.GetGrants(), func(g *pb.Grant) bool {
		return req.GetRevoke() && !s.access.Manager().HasPrincipal(g.GetTo())
	})
	err := s.access.ChangePermissions(ctx, req.GetGrants(), req.GetRevoke())
	if err == nil && req.GetRevoke() {
		err = s.confirmRevocation(ctx)
		if err == nil && s.keepsGrants(req.GetGrants()) {
			// The confirmation has brought grants that this node did not know when it revoked them all.
			unknown = -1
			if err = s.access.ChangePermissions(ctx, req.GetGrants(), true); err == nil {
				err = s.confirmRevocation(ctx)
			}
		}
		if unconfirmed, ok := errors.AsType[*rpcerr.Fault](err); ok {
			if unknown >= 0 { // otherwise, a misspelled name would pass for a revocation that is merely delayed
				unconfirmed.Message += "; check the name, because this node does not know the user or role " +
					rpcerr.QuoteTruncated(req.GetGrants()[unknown].GetTo())
			}
			return nil, unconfirmed
		}
	}
	switch {
	case err == nil && unknown >= 0:
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"unknown user or role %s: it has no password and has never been granted a permission; "+
				"the revocation was recorded anyway",
			rpcerr.QuoteTruncated(req.GetGrants()[unknown].GetTo()))
	case err == nil:
		return &pb.ChangeRightsResponse{}, nil
	case errors.Is(err, auth.ErrInvalidGrant), errors.Is(err, auth.ErrDocumentTooLarge):
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	}
	return nil, rpcerr.FromBucketError(err)
}

// keepsGrants reports whether a user or role still has a grant, although revoked asks to take all of them.
func (s *securityHandler) keepsGrants(revoked []*pb.Grant) bool {
	grantees := make(map[string]bool)
	for _, g := range revoked {
		if g.GetRight() == pb.Right_RIGHT_UNSPECIFIED && g.GetRole() == "" {
			grantees[g.GetTo()] = true
		}
	}
	return len(grantees) > 0 &&
		slices.ContainsFunc(s.access.Manager().ListGrants(), func(g *pb.Grant) bool { return grantees[g.GetTo()] })
}

// confirmRevocation ends every call that takes access away. Unless all nodes confirm the change, its outcome is unknown,
// because a node that is cut off keeps allowing the access.
func (s *securityHandler) confirmRevocation(ctx context.Context) error {
	missed := s.access.AwaitPeers(ctx)
	if len(missed) == 0 {
		return nil
	}
	return &rpcerr.Fault{
		Code: codes.Unavailable, Reason: pb.Reason_REASON_OUTCOME_UNKNOWN,
		Message: "the change is recorded, but " + strings.Join(missed, ", ") + " did not confirm it; " +
			"a node that is cut off allows the former access until it reconnects",
		Metadata: map[string]string{"missed-nodes": strings.Join(missed, ",")},
	}
}

// ChangeKeys rotates the secret key that all nodes share to encrypt gossip and to sign bearer
// tokens and causal contexts.
func (s *securityHandler) ChangeKeys(ctx context.Context, _ *pb.ChangeKeysRequest) (*pb.ChangeKeysResponse, error) {
	activeAt, oldRejectedAt, err := s.keys.RotateKeys()
	if errors.Is(err, auth.ErrRotationInProgress) {
		return nil, &rpcerr.Fault{
			Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_RING_CHANGE, Message: err.Error(),
		}
	}
	if err == nil {
		err = s.confirmRevocation(ctx) // a node without the new key accepts the old tokens
	}
	if err != nil {
		return nil, err
	}
	return &pb.ChangeKeysResponse{UsedFromMs: activeAt.UnixMilli(), RefusedFromMs: oldRejectedAt.UnixMilli()}, nil
}

// ListRights returns the permissions of users and roles.
func (s *securityHandler) ListRights(context.Context, *pb.ListRightsRequest) (*pb.ListRightsResponse, error) {
	return &pb.ListRightsResponse{Grants: s.access.Manager().ListGrants()}, nil
}
