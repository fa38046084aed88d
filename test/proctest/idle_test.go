//go:build unix

package proctest

import (
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

var idleConnsFlag = flag.Int("idle", 10_000, "how many connections of BenchmarkIdleHandshakes sit idle")

const (
	numBenchReaders = 16
	// readPhaseDuration is the duration of a read measurement. Nodes time out handshakes after 5 s.
	readPhaseDuration = 2500 * time.Millisecond
)

// BenchmarkIdleHandshakes measures reads while many connections are stalled in the TLS handshake.
// Each iteration measures once without and once with these connections.
func BenchmarkIdleHandshakes(b *testing.B) {
	c, security, cl := startReadBenchmark(b)
	var baseline, underLoad []time.Duration
	var connect time.Duration // longest time for a new client to connect and read
	open := 0
	for b.Loop() {
		baseline = append(baseline, measureReads(b, cl)...)
		idle := openStalledHandshakes(b, c.Node(0).Client, *idleConnsFlag)
		began := time.Now()
		_, err := c.ClientFor([]string{c.Node(0).Client}, client.WithTLS(security)).Get(b.Context(), "default", client.NewKey("1", ""))
		must(b, err)
		connect = max(connect, time.Since(began))
		underLoad = append(underLoad, measureReads(b, cl)...)
		open += countOpenAndClose(idle)
	}
	reportReads(b, baseline, "alone")
	reportReads(b, underLoad, "beside-idle")
	b.ReportMetric(float64(connect)/float64(time.Millisecond), "ms-connect")
	b.ReportMetric(float64(open)/float64(b.N), "idle")
	b.ReportMetric(0, "ns/op") // an iteration has a fixed duration
}

// BenchmarkWrongPasswords measures reads while many callers log in with wrong passwords,
// interleaved with baseline runs that only read.
func BenchmarkWrongPasswords(b *testing.B) {
	const guessers = 64
	_, _, cl := startReadBenchmark(b)
	var baseline, underLoad []time.Duration
	var guesses atomic.Int64
	for b.Loop() {
		baseline = append(baseline, measureReads(b, cl)...)
		var wg sync.WaitGroup
		var over atomic.Bool
		for i := range guessers {
			wg.Go(func() {
				for !over.Load() {
					n := guesses.Add(1)
					_, err := cl.Login(b.Context(), fmt.Sprint("user", n), fmt.Sprint("wrong password ", i))
					if !errors.Is(err, client.ErrPermission) && !errors.Is(err, client.ErrOverloaded) {
						b.Error(err)
						return
					}
					time.Sleep(50 * time.Millisecond) // the guessers share the processors with the node
				}
			})
		}
		underLoad = append(underLoad, measureReads(b, cl)...)
		over.Store(true)
		wg.Wait()
	}
	reportReads(b, baseline, "alone")
	reportReads(b, underLoad, "beside-guesses")
	b.ReportMetric(float64(guesses.Load())/float64(b.N)/readPhaseDuration.Seconds(), "guesses/s")
	b.ReportMetric(0, "ns/op")
}

func reportReads(b *testing.B, took []time.Duration, name string) {
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)*99/100])/float64(time.Millisecond), "ms-p99-"+name)
	b.ReportMetric(float64(len(took))/float64(b.N)/readPhaseDuration.Seconds(), "reads/s-"+name)
}

// startReadBenchmark starts one node with TLS and stores 100 items to read.
func startReadBenchmark(b *testing.B) (*Cluster, *tls.Config, *client.Client) {
	b.Helper()
	c := New(b, Options{Nodes: 1})
	certs := c.makeCerts("init", "--cluster", c.Name)
	c.Terminate(WaitTimeout, 0)
	c.Node(0).Args = append(c.Node(0).Args, "--certs", certs)
	c.Restart(0)
	if out, err := c.runCLI("health", "--addr", c.Node(0).Client,
		"--cert-dir", certs, "--wait", WaitTimeout.String()); err != nil {
		b.Fatalf("the node is not ready: %v: %s", err, out)
	}
	security, err := client.LoadTLS(certs)
	must(b, err)
	cl := c.ClientFor([]string{c.Node(0).Client}, client.WithTLS(security))
	for i := range 100 {
		_, err := cl.Set(b.Context(), "default", client.NewKey(fmt.Sprint(i), ""), []byte("x"))
		must(b, err)
	}
	measureReads(b, cl) // warm up
	return c, security, cl
}

// measureReads runs concurrent readers for a fixed period and returns the latency of each read.
func measureReads(b *testing.B, cl *client.Client) (took []time.Duration) {
	b.Helper()
	var mu sync.Mutex
	var wg sync.WaitGroup
	end := time.Now().Add(readPhaseDuration)
	for caller := range numBenchReaders {
		wg.Go(func() {
			var own []time.Duration
			for i := caller; time.Now().Before(end); i++ {
				began := time.Now()
				if _, err := cl.Get(b.Context(), "default", client.NewKey(fmt.Sprint(i%100), "")); err != nil {
					b.Error(err)
					return
				}
				own = append(own, time.Since(began))
				time.Sleep(5 * time.Millisecond) // aim for about 50% node utilization
			}
			mu.Lock()
			defer mu.Unlock()
			took = append(took, own...)
		})
	}
	wg.Wait()
	return took
}

// openStalledHandshakes opens n connections that start a TLS handshake and then stall.
func openStalledHandshakes(b *testing.B, addr string, n int) []net.Conn {
	b.Helper()
	all := make([]net.Conn, n)
	var next atomic.Int64
	var wg sync.WaitGroup
	for range 32 {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
				conn, err := net.Dial("tcp", addr)
				if err == nil {
					_, err = conn.Write([]byte("\x16\x03\x01\x02\x00\x01"))
				}
				if err != nil {
					b.Error(err)
					return
				}
				all[i] = conn
			}
		})
	}
	wg.Wait()
	return all
}

// countOpenAndClose closes the connections and returns how many the node had kept open.
func countOpenAndClose(all []net.Conn) int {
	var open atomic.Int64
	var wg sync.WaitGroup
	for _, conn := range all {
		if conn == nil {
			continue
		}
		wg.Go(func() {
			_ = conn.SetReadDeadline(time.Now().Add(time.Millisecond))
			if _, err := conn.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
				open.Add(1)
			}
			_ = conn.(*net.TCPConn).SetLinger(0) // avoid TIME_WAIT, which would exhaust ports
			_ = conn.Close()
		})
	}
	wg.Wait()
	return int(open.Load())
}
