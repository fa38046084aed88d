//go:build unix

package dynamodb

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/probe"
)

var runTime = flag.Duration("run-time", 1500*time.Millisecond, "duration of each run of a benchmark")

const (
	benchRuns       = 5
	cpuBenchCallers = 16
	cpuBenchKeys    = 100 * cpuBenchCallers
)

// benchCall makes call number i of a run. Of n callers, caller k makes the calls k, k+n, k+2n and so on.
type benchCall func(i int) error

// BenchmarkHotItem compares the rates at which 64 callers increment one item with the native Add and
// with UpdateItem through three nodes. The SDK takes CPU time from servers on the same machine, so
// UpdateItem is also measured with presigned requests over plain net/http.
func BenchmarkHotItem(b *testing.B) {
	c, native := startBenchCluster(b)
	var requests []*http.Request
	for node := range c.endpoints {
		requests = append(requests, c.newRequest(b, node, dummyKey, time.Now(), "UpdateItem",
			`{"TableName":"counters","Key":{"pk":{"S":"http"}},"UpdateExpression":"ADD n :one",`+
				`"ExpressionAttributeValues":{":one":{"N":"1"}},"ReturnValues":"UPDATED_NEW"}`))
	}
	calls := []benchCall{
		func(int) error {
			_, err := native.Add(b.Context(), "native", client.NewKey("hot", ""), 1)
			return err
		},
		func(int) error {
			_, err := increment(b.Context(), c.db, "sdk")
			return err
		},
		c.replay(requests),
	}
	totals := make([]int, len(calls))
	rates := interleavedMedians(b, len(calls), func(i int) float64 {
		start := time.Now()
		n := runCallers(b, numIncrementers, calls[i])
		totals[i] += n
		return float64(n) / time.Since(start).Seconds()
	})
	runScript(b, c.db,
		fmt.Sprintf("Scan TableName: counters -> Items: !unordered [{pk: sdk, n: %d}, {pk: http, n: %d}]",
			totals[1], totals[2]))
	for i, name := range []string{"native", "sdk", "http"} {
		b.ReportMetric(rates[i], name+"-ops/s")
	}
	b.ReportMetric(rates[1]/rates[0], "sdk-ratio")
	b.ReportMetric(rates[2]/rates[0], "http-ratio")
}

// BenchmarkServerCPU compares the CPU time that all servers spend on GetItem and PutItem with that of
// the unary gRPC calls Get and Change on a linearizable bucket. Both store the same 1 KiB of JSON
// through one node. The cluster has no TLS, so it does not verify signatures.
func BenchmarkServerCPU(b *testing.B) {
	c, _ := startBenchCluster(b)
	var gets, puts []*http.Request
	for i := range cpuBenchKeys {
		gets = append(gets, c.newRequest(b, 0, dummyKey, time.Now(), "GetItem",
			`{"TableName":"counters","Key":{"pk":{"S":"`+benchKey(i)+`"}}}`))
		puts = append(puts, c.newRequest(b, 0, dummyKey, time.Now(), "PutItem",
			`{"TableName":"counters","Item":`+benchItem(i)+`}`))
	}
	get, put := grpcCalls(b, c.Node(0).Client)
	calls := []benchCall{get, c.replay(gets), put, c.replay(puts)}
	var load errgroup.Group
	load.SetLimit(cpuBenchCallers)
	for i := range cpuBenchKeys {
		load.Go(func() error { return errors.Join(calls[2](i), calls[3](i)) })
	}
	must(b, load.Wait())
	for op, name := range []string{"get", "put"} {
		micros := interleavedMedians(b, 2, func(i int) float64 {
			before := c.cpuSeconds(b)
			n := runCallers(b, cpuBenchCallers, calls[2*op+i])
			return (c.cpuSeconds(b) - before) * 1e6 / float64(n)
		})
		b.ReportMetric(micros[0], "µs/grpc-"+name)
		b.ReportMetric(micros[1], "µs/dynamodb-"+name)
		b.ReportMetric(micros[1]/micros[0], name+"-ratio")
	}
}

func benchKey(i int) string { return fmt.Sprintf("k%04d", i%cpuBenchKeys) }

// benchItem returns 1 KiB of DynamoDB JSON with ten attributes.
func benchItem(i int) string {
	text := `{"pk":{"S":"` + benchKey(i) + `"}`
	for n := range 4 {
		text += fmt.Sprintf(`,"n%d":{"N":"1234.5"},"s%[1]d":{"S":"%s"}`, n, strings.Repeat("s", 100))
	}
	text += `,"v":{"S":"`
	return text + strings.Repeat("v", 1024-len(text)-3) + `"}}`
}

func startBenchCluster(b *testing.B) (*cluster, *client.Client) {
	c := startCluster(b)
	createTable(b, c.db, "counters")
	native := c.Client()
	_, _, err := native.CreateBucket(b.Context(), client.Bucket{Name: "native", Conflict: client.ConflictLinearizable})
	must(b, err)
	b.ReportMetric(0, "ns/op")
	return c, native
}

// grpcCalls returns calls that share one connection, which is gRPC's cheapest configuration.
func grpcCalls(b *testing.B, addr string) (get, put benchCall) {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(b, err)
	b.Cleanup(func() { _ = conn.Close() })
	kv, value := pb.NewKVClient(conn), &pb.ChangeRequest_Put{Put: []byte(benchItem(0))}
	key := func(i int) *pb.ItemKey { return &pb.ItemKey{PartitionKey: []byte(benchKey(i))} }
	get = func(i int) error {
		_, err := kv.Get(b.Context(), &pb.GetRequest{Bucket: "native", Key: key(i)})
		return err
	}
	put = func(i int) error {
		_, err := kv.Change(b.Context(), &pb.ChangeRequest{Bucket: "native", Key: key(i), Action: value})
		return err
	}
	return get, put
}

// replay returns a call that cycles through the requests.
func (c *cluster) replay(requests []*http.Request) benchCall {
	return func(i int) error {
		r := *requests[i%len(requests)]
		r.Body, _ = r.GetBody() // never fails for a string
		response, err := c.transport.RoundTrip(&r)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", response.Status, body)
		}
		return err
	}
}

// runCallers runs concurrent callers for -run-time, and returns the number of calls. All must succeed.
func runCallers(b *testing.B, callers int, call benchCall) int {
	var calls atomic.Int64
	var group errgroup.Group
	end := time.Now().Add(*runTime)
	for caller := range callers {
		group.Go(func() (err error) {
			for i := caller; err == nil && time.Now().Before(end); i += callers {
				err = call(i)
				calls.Add(1)
			}
			return err
		})
	}
	must(b, group.Wait())
	return int(calls.Load())
}

// interleavedMedians measures n variants benchRuns times in rotating order, and returns their medians.
func interleavedMedians(b *testing.B, n int, measure func(variant int) float64) []float64 {
	for variant := range n {
		measure(variant) // warms up connections and adaptive concurrency limits
	}
	results := make([][]float64, n)
	for run := range benchRuns {
		for i := range n {
			variant := (run + i) % n
			results[variant] = append(results[variant], measure(variant))
		}
	}
	b.Logf("all runs, baseline first: %.0f", results)
	return mapSlice(results, func(r []float64) float64 { return slices.Sorted(slices.Values(r))[benchRuns/2] })
}

func (c *cluster) cpuSeconds(b *testing.B) (sum float64) {
	for _, n := range c.Servers {
		metrics, err := probe.Metrics(b.Context(), n)
		must(b, err)
		sum += metrics["process_cpu_seconds_total"]
	}
	return sum
}
