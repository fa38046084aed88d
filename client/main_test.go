package client_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/memcluster"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(mainWithCleanup{m}) }

// mainWithCleanup wraps testing.M to stop the examples' shared cluster before goleak checks for leaks.
type mainWithCleanup struct{ *testing.M }

func (t mainWithCleanup) Run() int {
	code := t.M.Run()
	if err := closeExampleCluster(); err != nil {
		fmt.Fprintln(os.Stderr, "the cluster of the examples:", err)
		return max(code, 1)
	}
	return code
}

const bucket = "default"

// startCluster starts an in-memory cluster of n nodes, for use in a synctest bubble.
func startCluster(t *testing.T, n int) *memcluster.Cluster {
	t.Helper()
	return memcluster.Start(t, n)
}

// openClient opens a client seeded with all nodes of the cluster, and closes it when the test ends.
func openClient(t *testing.T, cluster *memcluster.Cluster, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := client.Open(t.Context(), cluster.Addrs(),
		append([]client.Option{client.DialWith(cluster.Dial)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

func mustPut(t *testing.T, c *client.Client, key client.Key, value string, opts ...client.CallOption) *client.Written {
	t.Helper()
	w, err := c.Put(t.Context(), bucket, key, []byte(value), opts...)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func mustGet(t *testing.T, c *client.Client, key client.Key) *client.Result {
	t.Helper()
	r, err := c.Get(t.Context(), bucket, key)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// delayGetsAndPuts returns an interceptor that delays each Get and Put by d.
func delayGetsAndPuts(d time.Duration) memcluster.Intercept {
	return func(ctx context.Context, method string, _ any) error {
		if method == "Get" || method == "Put" {
			select {
			case <-ctx.Done():
			case <-time.After(d):
			}
		}
		return nil
	}
}

// timeoutContext returns a context that times out after 10 seconds.
func timeoutContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	t.Cleanup(cancel)
	return ctx
}
