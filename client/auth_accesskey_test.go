package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// bearerOnlyConn answers CreateToken like a node that ignores the request for an access key.
type bearerOnlyConn struct{ grpc.ClientConnInterface }

func (bearerOnlyConn) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	reply.(*pb.CreateTokenResponse).Token = "slt1_x"
	return nil
}

func TestAccessKeyFromOlderNode(t *testing.T) {
	token, err := Through(bearerOnlyConn{}).CreateToken(t.Context(), "ann", time.Hour, AsAccessKey())
	if !errors.Is(err, ErrUnsupported) || token != (Token{}) {
		t.Errorf("got %v and %v, want no token and ErrUnsupported", token, err)
	}
}
