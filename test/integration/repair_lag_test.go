package integration

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// status returns a node's Status response, and its node entries keyed by name.
func (c *cluster) status(at int, req *pb.StatusRequest) (*pb.StatusResponse, map[string]*pb.NodeStatus) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	s, err := c.Admin(at).Status(ctx, req)
	if err != nil {
		c.t.Fatal(err)
	}
	byName := make(map[string]*pb.NodeStatus)
	for _, n := range s.GetNodes() {
		byName[n.GetName()] = n
	}
	return s, byName
}

// getReadyz returns the response of a node's /readyz endpoint.
func (c *cluster) getReadyz(i int) (code int, body string) {
	c.t.Helper()
	return c.httpGet(i, "/readyz")
}

// httpGet sends a GET request for path to a node's HTTP port.
func (c *cluster) httpGet(i int, path string) (code int, body string) {
	c.t.Helper()
	resp, err := c.HTTPClient().Get("http://" + c.HTTPAddr(i) + path)
	if err != nil {
		c.t.Fatal(err)
	}
	text, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close()
	if err != nil {
		c.t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// With one of five nodes stopped, no watermark round can finish, because that node is an eligible
// coordinator of every partition. Every other node must report its repair lag as yellow and name
// the stopped node as the reason, whichever node leads the rounds or is queried.
func TestLagNamesTheStoppedNode(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 5, Configure: func(_ int, cfg *config.Config) {
		cfg.RepairInterval, cfg.LagWarn = time.Second, 100*time.Millisecond
	}})
	const stopped = 3
	c.Eventually("every node reports its lag", func() bool {
		_, nodes := c.status(0, &pb.StatusRequest{})
		initiators := 0 // only one owner of each pair initiates anti-entropy
		for i := range c.Size() {
			lag := nodes[c.Name(i)].GetLag()
			if lag.GetWorst() == nil {
				return false
			}
			if lag.ExchangeMs != nil {
				initiators++
			}
		}
		return initiators >= c.Size()-1
	})
	if _, nodes := c.status(0, &pb.StatusRequest{Local: true}); nodes[c.Name(0)].GetLag() == nil || nodes[c.Name(1)].GetLag() != nil {
		t.Errorf("a local status must include only the node's own lag: %v", nodes)
	}
	c.Stop(stopped)
	for i := range c.Size() {
		if i != stopped {
			c.Eventually(c.Name(i)+" hears why all others are yellow", func() bool { return c.attributesLagTo(i, stopped) })
		}
	}
	c.checkLagReasons(0, stopped)
}

// attributesLagTo reports whether node at shows every running node as yellow because of the stopped node.
func (c *cluster) attributesLagTo(at, stopped int) bool {
	_, nodes := c.status(at, &pb.StatusRequest{})
	for i := range c.Size() {
		lag := nodes[c.Name(i)].GetLag()
		if i == stopped {
			if lag != nil {
				return false
			}
			continue
		}
		f := lag.GetFindings()
		if lag.GetSeverity() != pb.Severity_SEVERITY_YELLOW || len(f) == 0 || f[0].GetKind() != pb.LagFinding_KIND_WATERMARK ||
			!strings.HasPrefix(f[0].GetWhy(), c.Name(stopped)+" did not take part in the anti-entropy watermark round") || f[0].GetWhy() != lag.GetWorst().GetReason() {
			return false
		}
	}
	return true
}

// checkLagReasons checks that node at names the stopped node in its per-partition lag, its local status
// and /readyz.
func (c *cluster) checkLagReasons(at, stopped int) {
	c.t.Helper()
	// On a busy machine, other nodes may also be marked dead temporarily.
	c.Eventually("that node is the reason for each partition", func() bool {
		all, nodes := c.status(at, &pb.StatusRequest{Partitions: true})
		if !slices.IsSortedFunc(all.GetLags(), func(a, b *pb.PartitionLag) int { return cmp.Compare(b.GetAgeMs(), a.GetAgeMs()) }) {
			c.t.Errorf("lags are not sorted worst first: %v", all.GetLags())
		}
		return len(all.GetLags()) == int(nodes[c.Name(at)].GetPartitions()) &&
			!slices.ContainsFunc(all.GetLags(), func(p *pb.PartitionLag) bool { return !strings.Contains(p.GetReason(), c.Name(stopped)) })
	})
	// Poll, because a watermark round may be in flight.
	c.Eventually("the local status has a reason for the partitions that the node leads", func() bool {
		numLed := 0
		own, nodes := c.status(at, &pb.StatusRequest{Partitions: true, Local: true})
		for _, p := range own.GetLags() {
			if p.GetReason() != "" {
				numLed++
			}
		}
		lag := nodes[c.Name(at)].GetLag()
		return numLed > 0 && numLed < len(own.GetLags()) && int(lag.GetSetbackPartitions()) == numLed &&
			strings.Contains(lag.GetSetback(), c.Name(stopped))
	})
	c.Eventually("/readyz names the stopped node", func() bool {
		code, body := c.getReadyz(at)
		return code == http.StatusOK && strings.HasPrefix(body, "ready\nyellow: the replicas of partition ") && strings.Contains(body, c.Name(stopped)+" did not take part in the anti-entropy watermark round")
	})
}
