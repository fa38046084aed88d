package client_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestOpenSurvivesOneSlowConnection(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 1})
		var hasDialed atomic.Bool
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			if !hasDialed.Swap(true) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return cluster.Dial(ctx, addr)
		}
		c, err := client.Open(t.Context(), []string{cluster.ClientAddr(0)}, client.DialWith(dial))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Set(t.Context(), "default", client.NewKey("k", ""), nil); err != nil {
			t.Fatal(err)
		}
	})
}
