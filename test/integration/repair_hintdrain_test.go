package integration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestReadyzSettled checks that /readyz?settled fails while other nodes hold hints for a node,
// although /readyz already succeeds. Hinted handoff is throttled to keep the hints pending.
func TestReadyzSettled(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.HintRate = 100 << 10 }})
		if code, body := c.httpGet(1, "/readyz?settled"); code != http.StatusOK {
			t.Errorf("/readyz?settled without pending hints: %d, %s", code, body)
		}
		c.Stop(1)
		for i := range 8 {
			c.put(0, &pb.PutRequest{Key: key("missed", fmt.Sprint(i)), Value: make([]byte, 50<<10)})
		}
		c.Start(1)
		c.WaitReady()
		code, body := c.httpGet(1, "/readyz?settled")
		if code != http.StatusServiceUnavailable || !strings.Contains(body, "still holds") {
			t.Errorf("/readyz?settled with pending hints: %d, %s", code, body)
		}
		if code, body := c.httpGet(1, "/readyz"); code != http.StatusOK {
			t.Errorf("/readyz with pending hints: %d, %s", code, body)
		}
		c.Eventually("it is settled", func() bool { code, _ := c.httpGet(1, "/readyz?settled"); return code == http.StatusOK })
		s, _ := c.status(1, &pb.StatusRequest{})
		for _, n := range s.GetNodes() {
			if n.GetHintsWaiting() > 0 {
				t.Errorf("/readyz?settled succeeded with %d hints pending for %s", n.GetHintsWaiting(), n.GetName())
			}
		}
	})
}

// TestReadyzConnected checks that /readyz?connected fails only if most members do not answer.
func TestReadyzConnected(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.Stop(2)
		c.Eventually("two of three members suffice", func() bool {
			code, _ := c.httpGet(0, "/readyz?connected")
			return code == http.StatusOK
		})
		c.Stop(1)
		c.Eventually("the isolated node is settled but not connected", func() bool {
			settled, _ := c.httpGet(0, "/readyz?settled")
			connected, body := c.httpGet(0, "/readyz?connected")
			return settled == http.StatusOK && connected == http.StatusServiceUnavailable &&
				strings.Contains(body, "cannot reach most members")
		})
	})
}

// A silent member must not take the nodes that have caught up out of a Kubernetes Service.
func TestSettledNodeStaysSettled(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.Eventually("n1 is settled", func() bool { code, _ := c.httpGet(0, "/readyz?settled"); return code == http.StatusOK })
		time.Sleep(2 * time.Second) // the result is no longer cached
		c.SetLinkDelay(0, 1, time.Minute)
		if code, body := c.httpGet(0, "/readyz?settled"); code != http.StatusOK {
			t.Errorf("/readyz?settled returned %d: %s", code, body)
		}
		c.SetLinkDelay(0, 1, 0)
	})
}
