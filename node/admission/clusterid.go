package admission

import (
	"context"
	"encoding/hex"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// checkClusterID rejects a call whose gRPC metadata names another cluster. It accepts calls without
// a cluster ID. A node's cluster never changes while it runs, so a stream is checked only when it
// opens.
//
// The check precedes authentication: a client must learn that it reached the wrong node, and not
// that its token is invalid. Because the caller is not authenticated yet, the error does not reveal
// this node's cluster ID.
func (g *Gate) checkClusterID(ctx context.Context) error {
	for _, text := range metadata.ValueFromIncomingContext(ctx, frames.ClusterHeader) {
		wanted, err := hex.DecodeString(text)
		own, known := g.opts.Cluster.ClusterID()
		switch {
		case err != nil || len(wanted) != len(own):
			return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"gRPC metadata %s must be a cluster id of %d hex digits", frames.ClusterHeader, 2*len(own))
		case !known:
			return rpcerr.NotReady("node %s is not in a cluster yet", g.opts.NodeName)
		case [16]byte(wanted) != own:
			return &rpcerr.Fault{
				Code: codes.PermissionDenied, Reason: pb.Reason_REASON_WRONG_CLUSTER,
				Message:  "node " + g.opts.NodeName + " is not a member of the client's cluster " + text,
				Metadata: map[string]string{frames.ExpectedClusterKey: text},
			}
		}
	}
	return nil
}
