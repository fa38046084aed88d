//go:build unix

package proctest

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/contention"
)

// BenchmarkContendedTransactions compares the commit rates of one client and of sixteen clients on
// three nodes, whose transactions all increment the same items. It reports the medians of interleaved
// runs, and the commits of the least successful client relative to an equal share.
func BenchmarkContendedTransactions(b *testing.B) {
	const numClients, numRuns, runDuration = 16, 3, 3 * time.Second
	endpoints := startContentionCluster(b)
	for _, api := range contention.APIs {
		for _, numItems := range []int{2, 25} {
			b.Run(fmt.Sprintf("%s/items=%d", api.Name, numItems), func(b *testing.B) {
				var alone, together, shares []float64
				numFailed := 0
				for run := range numRuns {
					keys := contention.Keys(fmt.Sprint(b.Name(), "/", run), numItems) // not yet contended
					transact := func(i int) error { return api.Increment(endpoints[i%len(endpoints)], b.Context(), keys) }
					one := contention.Run(1, runDuration, transact)
					all := contention.Run(numClients, runDuration, transact)
					alone = append(alone, one.Rate)
					together = append(together, all.Rate)
					shares = append(shares, float64(numClients*slices.Min(all.Commits))/float64(all.Total))
					numFailed += len(one.Errors) + len(all.Errors)
				}
				b.ReportMetric(median(alone), "alone/s")
				b.ReportMetric(median(together), "together/s")
				b.ReportMetric(median(together)/median(alone), "ratio")
				b.ReportMetric(slices.Min(shares), "least-share")
				b.ReportMetric(float64(numFailed), "failed")
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

func startContentionCluster(b *testing.B) (endpoints []contention.Endpoint) {
	c := newUnstarted(b, Options{Nodes: 3})
	addrs, err := spawn.FreeAddrs(3)
	if err != nil {
		b.Fatal(err)
	}
	transport := &http.Transport{MaxIdleConnsPerHost: 16}
	b.Cleanup(transport.CloseIdleConnections)
	for i, addr := range addrs {
		c.Node(i).Args = append(c.Node(i).Args, "--api-addr", addr)
	}
	c.Restart(c.AllIndexes()...)
	c.WaitReady()
	for i, addr := range addrs {
		conn, err := grpc.NewClient(c.Node(i).Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = conn.Close() }) // fails only if already closed
		endpoints = append(endpoints, contention.Endpoint{Client: client.Gateway(conn), HTTP: transport, APIAddr: addr})
	}
	if err := endpoints[0].CreateBuckets(b.Context()); err != nil {
		b.Fatal(err)
	}
	return endpoints
}
