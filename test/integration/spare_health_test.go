package integration

import (
	"net/http"
	"strings"
	"testing"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// restartGate is the probe of starling health --settled.
const restartGate = "/readyz?settled&complete&connected&spare"

func (c *cluster) awaitGate(i, wantCode int, wantText string) {
	c.t.Helper()
	c.Eventually("the gate of "+c.Name(i)+" says "+wantText, func() bool {
		code, body := c.httpGet(i, restartGate)
		return code == wantCode && strings.Contains(body, wantText)
	})
}

// wantSpare checks everything that tells a spare from a node that is not ready for another reason.
func (c *cluster) wantSpare(i int, want bool) {
	c.t.Helper()
	_, body := c.httpGet(i, "/readyz?spare")
	_, metrics := c.httpGet(i, "/metrics")
	reply, err := healthpb.NewHealthClient(c.Conn(i)).Check(c.t.Context(), &healthpb.HealthCheckRequest{Service: "spare"})
	must(c.t, err)
	if strings.HasPrefix(body, "ready\nnote: this node is a spare") != want || strings.Contains(metrics, "\nstarling_spare 1\n") != want ||
		(reply.GetStatus() == healthpb.HealthCheckResponse_SERVING) != want {
		c.t.Errorf("%s: want spare = %v, got %q and %v", c.Name(i), want, body, reply.GetStatus())
	}
}

func TestSparePassesRestartGate(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1})
		c.startSpareNodes(3)
		c.Stop(3)
		c.Start(3)
		c.awaitGate(3, http.StatusOK, "is a spare")
		c.wantSpare(3, true)
		c.wantSpare(0, false)
		if c.Node(3).Store().Identity().HasCluster() {
			t.Error("the spare has stored the cluster's metadata")
		}
		for _, path := range []string{"/readyz", "/readyz?settled", "/readyz?connected"} {
			if code, _ := c.httpGet(3, path); code != http.StatusServiceUnavailable {
				t.Errorf("%s returned %d, so a load balancer would use the spare", path, code)
			}
		}

		c.Stop(0)
		c.awaitGate(3, http.StatusOK, "warning: without n1")
		c.Stop(1)
		c.awaitGate(3, http.StatusServiceUnavailable, "cannot reach most members")
		c.Start(0)
		c.Start(1)
		c.awaitGate(3, http.StatusOK, "is a spare")

		must(t, c.stageRingChanges(2, c.ringChange(pb.RingChange_KIND_ADD, 3)))
		<-c.Node(3).Ready()
		c.wantSpare(3, false)
	})
}

func TestOtherEmptyNodesFailRestartGate(t *testing.T) {
	for name, start := range map[string]func(*cluster) (node int){
		"a member without its data": func(c *cluster) int {
			c.Stop(2)
			c.Wipe(2)
			c.Start(2)
			return 2
		},
		"a node that an operator has removed": func(c *cluster) int {
			c.startSpareNodes(3)
			c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3), c.ringChange(pb.RingChange_KIND_LEAVE, 2))
			c.Stop(2)
			c.Wipe(2)
			c.Start(2)
			return 2
		},
		"a node of another cluster": func(c *cluster) int {
			c.Configure(3, func(cfg *config.Config) { cfg.Cluster = "other" })
			c.Start(3)
			return 3
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1})
				node := start(c)
				for range 60 {
					if code, body := c.httpGet(node, restartGate); code != http.StatusServiceUnavailable {
						t.Fatalf("the gate returned %d: %s", code, body)
					}
					time.Sleep(500 * time.Millisecond)
				}
				c.wantSpare(node, false)
			})
		})
	}
}
