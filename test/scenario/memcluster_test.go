package scenario

import (
	"context"
	"net"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

func TestReusedHTTPConnectionDoesNotCancelRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const apiAddr = "127.0.0.1:7404"
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			synctest.Wait()
			if r.Context().Err() != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		c := memcluster.StartWithOptions(t, func(o *node.Options) {
			o.Config.APIAddr = apiAddr
			o.API = func(*node.APIBackend) http.Handler { return handler }
		}, "default")
		client := http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Dial(ctx, addr) },
		}}
		defer client.CloseIdleConnections()
		for i := range 20000 {
			resp, err := client.Get("http://" + apiAddr)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				t.Fatalf("request %d was canceled", i)
			}
		}
	})
}
