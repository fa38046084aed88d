package cli

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// locateTimeoutConn is a connection on which every Locate call exceeds its deadline.
type locateTimeoutConn struct{ *grpc.ClientConn }

func (c locateTimeoutConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if method == pb.Cluster_Locate_FullMethodName {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 0)
		defer cancel()
	}
	return c.ClientConn.Invoke(ctx, method, req, reply, opts...)
}

func TestFindBucketDistinguishesTimeoutFromAbsence(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		conn := testcluster.New(t, testcluster.Options{Nodes: 1}).Conn(0)
		if b, err := cmdenv.FindBucket(t.Context(), client.Through(conn), "missing"); b != nil || err != nil {
			t.Errorf("got %v, %v, want no bucket and no error", b, err)
		}
		_, err := cmdenv.FindBucket(t.Context(), client.Through(locateTimeoutConn{conn}), "missing")
		if !errors.Is(err, client.ErrConnect) {
			t.Errorf("got %v, want %v", err, client.ErrConnect)
		}
	})
}
