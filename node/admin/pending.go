package admin

import (
	"context"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// pendingRPCs keeps the package compiling until the handlers exist. It is nested deeply, so that a real
// handler takes precedence.
type pendingRPCs struct{ pendingMethods }

type pendingMethods struct{}

func (pendingMethods) Top(ctx context.Context, r *pb.TopRequest) (*pb.TopResponse, error) {
	return pb.UnimplementedClusterServer{}.Top(ctx, r)
}
