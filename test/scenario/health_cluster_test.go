package scenario

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/httpapi"
	"github.com/starling-db/starling/test/memcluster"
)

const (
	httpPort = 7403
	apiPort  = 7404
	// hung is an fsync latency that outlasts every test.
	hung = 24 * time.Hour
)

// faultyDisk is a file system that can delay its fsyncs and report that it is full.
type faultyDisk struct {
	vfs.FS
	latency atomic.Int64
	full    atomic.Bool
}

func (d *faultyDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	const size = 1 << 30
	if d.full.Load() {
		return vfs.DiskUsage{TotalBytes: size, UsedBytes: size}, nil
	}
	return vfs.DiskUsage{TotalBytes: size, AvailBytes: size}, nil
}

func (d *faultyDisk) delay(op errorfs.Op) error {
	if op.Kind != errorfs.OpFileSync && op.Kind != errorfs.OpFileSyncData {
		return nil
	}
	for start := time.Now(); time.Since(start) < time.Duration(d.latency.Load()); {
		time.Sleep(50 * time.Millisecond)
	}
	return nil
}

type healthCluster struct {
	*memcluster.Cluster
	t     *testing.T
	disks []*faultyDisk
}

// withHealthCluster runs test under fake time.
func withHealthCluster(t *testing.T, nodes int, test func(*testing.T, *healthCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &healthCluster{t: t}
		c.Cluster = memcluster.StartWithOptions(t, func(o *node.Options) {
			d := new(faultyDisk)
			c.disks = append(c.disks, d)
			d.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(d.delay))
			o.FS = d
			o.Config.APIAddr = fmt.Sprint(o.Config.Name, ":", apiPort)
			o.API = func(b *node.APIBackend) http.Handler { return dynamodb.New(b, httpapi.New(b)) }
		}, slices.Repeat([]string{"default"}, nodes)...)
		defer func() {
			for i := range nodes {
				c.setFsyncLatency(i, 0)
			}
			time.Sleep(time.Second)
		}()
		time.Sleep(5 * time.Second)
		test(t, c)
	})
}

func (c *healthCluster) setFsyncLatency(i int, d time.Duration) { c.disks[i].latency.Store(int64(d)) }

func (c *healthCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// call sends "METHOD PATH [BODY]" to a port of node i. The method DDB takes a DynamoDB operation
// instead of a path.
func (c *healthCluster) call(i, port int, line string) (status int, body string) {
	c.t.Helper()
	method, rest, _ := strings.Cut(line, " ")
	path, payload, _ := strings.Cut(rest, " ")
	header := http.Header{"Connection": {"close"}}
	if method == "DDB" {
		header.Set("X-Amz-Target", "DynamoDB_20120810."+path)
		method = http.MethodPost
		path = "/"
	}
	request, err := http.NewRequest(method, "http://localhost"+path, strings.NewReader(payload))
	c.must(err)
	request.Header = header
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return c.Dial(ctx, fmt.Sprint(c.Nodes[i].Name, ":", port))
	}
	httpClient := http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: dial}}
	response, err := httpClient.Do(request)
	c.must(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	c.must(err)
	return response.StatusCode, string(text)
}

func (c *healthCluster) wantStatus(i, port int, line string, want int) {
	c.t.Helper()
	if status, body := c.call(i, port, line); status != want {
		c.t.Errorf("%s: %s: status %d, want %d: %s", c.Nodes[i].Name, line, status, want, body)
	}
}

// wantReady checks all readiness probes of node i.
func (c *healthCluster) wantReady(i int, ready bool) {
	c.t.Helper()
	status := http.StatusServiceUnavailable
	if ready {
		status = http.StatusOK
	}
	c.wantStatus(i, httpPort, "GET /readyz", status)
	c.wantStatus(i, httpPort, "GET /readyz?connected", status)
	c.wantStatus(i, apiPort, "GET /", status)
	c.wantStatus(i, apiPort, "GET /?connected", status)
	c.wantStatus(i, httpPort, "GET /healthz", http.StatusOK)
	if got := c.metric(i, "starling_ready"); (got == 1) != ready {
		c.t.Errorf("%s: starling_ready is %v", c.Nodes[i].Name, got)
	}
	conn, err := grpc.NewClient("passthrough:///"+c.Nodes[i].Addr, grpc.WithContextDialer(c.DialDirect),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	c.must(err)
	defer conn.Close()
	reply, err := healthpb.NewHealthClient(conn).Check(c.t.Context(), &healthpb.HealthCheckRequest{})
	c.must(err)
	if (reply.Status == healthpb.HealthCheckResponse_SERVING) != ready {
		c.t.Errorf("%s: the gRPC health service reports %v", c.Nodes[i].Name, reply.Status)
	}
}

func (c *healthCluster) metric(i int, name string) (value float64) {
	c.t.Helper()
	_, page := c.call(i, httpPort, "GET /metrics")
	_, rest, _ := strings.Cut(page, "\n"+name+" ")
	if _, err := fmt.Sscan(rest, &value); err != nil {
		c.t.Errorf("metric %s: %v", name, err)
	}
	return value
}

// wantStallReported checks whether doctor and the metrics report a stalled disk on node i.
func (c *healthCluster) wantStallReported(i int, want bool) {
	c.t.Helper()
	if got := c.metric(i, "starling_disk_stall_seconds"); (got > 0) != want {
		c.t.Errorf("%s: starling_disk_stall_seconds is %v", c.Nodes[i].Name, got)
	}
	cl, err := client.Open(c.t.Context(), []string{c.Nodes[i].Addr}, client.DialWith(c.Dial))
	c.must(err)
	defer cl.Close()
	findings, err := doctor.RunChecks(c.t.Context(), cl)
	c.must(err)
	got := slices.ContainsFunc(findings, func(f doctor.Finding) bool {
		failed := f.State == doctor.StateFail && slices.Contains(f.Nodes, c.Nodes[i].Name)
		return failed && strings.Contains(f.Message, "disk is stalled")
	})
	if got != want {
		c.t.Errorf("%s: doctor reports a stall: %t, want %t: %v", c.Nodes[i].Name, got, want, findings)
	}
}
