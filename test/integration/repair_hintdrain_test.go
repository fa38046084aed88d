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

// TestReadyzConnected checks that /readyz?connected tolerates stopped members unless they are the majority.
func TestReadyzConnected(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.Stop(2)
		c.Eventually("two of three members suffice", func() bool {
			code, body := c.httpGet(0, "/readyz?connected")
			return code == http.StatusOK && strings.Contains(body, "warning: without n3")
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

// wantProbes checks /readyz?connected on each node, and that the probes which direct traffic pass on all.
func (c *cluster) wantProbes(connected ...bool) {
	c.t.Helper()
	time.Sleep(15 * time.Second) // earlier pings no longer count
	for i, want := range connected {
		if code, body := c.httpGet(i, "/readyz?connected"); (code == http.StatusOK) != want {
			c.t.Errorf("%s: /readyz?connected returned %d: %s", c.Name(i), code, body)
		}
		if code, body := c.httpGet(i, "/readyz?settled&complete"); code != http.StatusOK {
			c.t.Errorf("%s: /readyz?settled&complete returned %d: %s", c.Name(i), code, body)
		}
	}
}

func TestReadyzConnectedNeedsIncomingConnections(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.Stop(0)
		c.BlockPeerPort(1, 0)
		c.BlockPeerPort(2, 0)
		c.Start(0)
		<-c.Node(0).Ready()
		if code, body := c.httpGet(0, "/readyz?connected"); code != http.StatusServiceUnavailable ||
			!strings.Contains(body, "no ping from n2, n3") || !strings.Contains(body, c.PeerAddr(0)) {
			t.Errorf("right after the start: %d, %s", code, body)
		}
		c.wantProbes(false, true, true)
	})
}

func TestReadyzConnectedBlamesOneNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 }})
		time.Sleep(10 * time.Minute) // the wait for hints has expired
		c.wantProbes(true, true, true)
		c.BlockPeerPort(2, 0) // n3's requests would fail while n2 restarts
		c.wantProbes(false, true, true)
		c.BlockPeerPort(2, 1) // n3 has the fault, and a rollout must be able to replace it
		c.wantProbes(true, true, false)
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
