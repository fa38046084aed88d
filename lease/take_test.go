package lease

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/test/memcluster"
)

func TestTakeRemembersUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 1)
		c := connect(t, cluster)
		for _, wantUnknown := range []bool{false, true} {
			var writes atomic.Int32
			cluster.Intercept(func(_ context.Context, method string, _ any) error {
				if method == "Change" && writes.Add(1) == 1 && wantUnknown {
					return status.Error(codes.Unavailable, "the connection broke")
				}
				return rpcerr.NotReady("the node is stopping")
			})
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			_, err := Take(ctx, c.Client, "job")
			cancel()
			if err == nil || errors.Is(err, client.ErrOutcomeUnknown) != wantUnknown {
				t.Errorf("got %v, want an error whose outcome is unknown: %v", err, wantUnknown)
			}
		}
	})
}
