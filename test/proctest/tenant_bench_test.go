//go:build unix

package proctest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

var (
	tenantRequestsFlag = flag.Int64("tenant-requests", 200, "the tenant's requests per second; 0 for no limit")
	tenantBytesFlag    = flag.Int64("tenant-bytes", 256<<10, "the tenant's bytes per second; 0 for no limit")
)

// tenantLoad does some work, and adds the number of items to done as it goes.
type tenantLoad func(ctx context.Context, db *client.Client, done *atomic.Int64) error

func countLoad(ctx context.Context, db *client.Client, done *atomic.Int64) error {
	for page, err := range db.Query(ctx, "default", []byte("wide"), client.Range{CountOnly: true}) {
		if err != nil {
			return err
		}
		done.Add(int64(page.Count))
	}
	return nil
}

func scanLoad(ctx context.Context, db *client.Client, done *atomic.Int64) error {
	for page, err := range db.Scan(ctx, "default", client.ScanOptions{KeysOnly: true}) {
		if err != nil {
			return err
		}
		done.Add(int64(len(page.Items)))
	}
	return nil
}

func deleteLoad(ctx context.Context, db *client.Client, done *atomic.Int64) error {
	keys := make([]client.Key, 50)
	for i := range keys {
		keys[i] = client.NewKey(fmt.Sprint(time.Now().UnixNano(), i), "")
	}
	for _, outcome := range db.BatchDelete(ctx, "default", keys) {
		if outcome.Err != nil {
			return outcome.Err
		}
		done.Add(1)
	}
	return nil
}

// BenchmarkBesideTenant measures the p99 of puts beside a tenant that works as fast as its quota allows.
// Each iteration takes 9 seconds, and includes its own baseline. Run it with -benchtime 3x.
func BenchmarkBesideTenant(b *testing.B) {
	admin, tenant := startWithTenant(b)
	fillPartition(b, admin, "wide")
	for _, c := range []struct {
		name string
		load tenantLoad
	}{{"count", countLoad}, {"scan", scanLoad}, {"delete", deleteLoad}} {
		b.Run(c.name, func(b *testing.B) {
			const phase = 3 * time.Second
			var alone, beside []time.Duration
			var items int64
			for b.Loop() {
				alone = append(alone, timePuts(b, admin, phase)...)
				done, stop := startTenantLoad(b, tenant, c.load)
				timePuts(b, admin, phase) // the burst ends, and the nodes divide the quota
				done.Store(0)
				beside = append(beside, timePuts(b, admin, phase)...)
				items += done.Load()
				stop()
			}
			p99Millis := func(all []time.Duration) float64 {
				slices.Sort(all)
				return all[len(all)*99/100].Seconds() * 1000
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(p99Millis(alone), "p99-alone-ms")
			b.ReportMetric(p99Millis(beside), "p99-beside-ms")
			b.ReportMetric(p99Millis(beside)/p99Millis(alone), "p99-ratio")
			b.ReportMetric(float64(items)/float64(b.N)/phase.Seconds(), "tenant-items/s")
		})
	}
}

func timePuts(b *testing.B, db *client.Client, period time.Duration) (latencies []time.Duration) {
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		start := time.Now()
		_, err := db.Put(b.Context(), "other", client.NewKey(fmt.Sprint(start.UnixNano()), ""), []byte("value"))
		must(b, err)
		latencies = append(latencies, time.Since(start))
	}
	return latencies
}

func startTenantLoad(b *testing.B, db *client.Client, load tenantLoad) (done *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	done = new(atomic.Int64)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for ctx.Err() == nil {
				if err := load(ctx, db, done); err != nil && ctx.Err() == nil && !errors.Is(err, client.ErrRateQuota) {
					b.Error(err)
					return
				}
			}
		})
	}
	return done, func() {
		cancel()
		wg.Wait()
	}
}

// startWithTenant starts three nodes with TLS, and a user with a rate quota.
func startWithTenant(b *testing.B) (admin, tenant *client.Client) {
	binary, err := Binary()
	must(b, err)
	dir, ctx := b.TempDir(), b.Context()
	run := func(args ...string) {
		cmd := exec.CommandContext(ctx, binary, args...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			b.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	run("cert", "init", "--cluster", "tenants")
	run("cert", "client", "tenant")
	c, _ := StartWithAPI(b, Options{Name: "tenants", Nodes: 3, Args: []string{"--certs", filepath.Join(dir, "certs")}})
	addrs := strings.Join([]string{c.Node(0).Client, c.Node(1).Client, c.Node(2).Client}, ",")
	run("health", "--wait", "1m", "--cert-dir", "certs", "--addr", addrs)
	run("user", "grant", "tenant", "read", "delete", "--bucket", "default", "--cert-dir", "certs", "--addr", addrs)
	connect := func(certs string) *client.Client {
		config, err := client.LoadTLS(filepath.Join(dir, certs))
		must(b, err)
		return c.Client(client.WithTLS(config))
	}
	admin = connect("certs")
	_, _, err = admin.CreateBucket(ctx, client.Bucket{Name: "other"})
	must(b, err)
	_, err = admin.SetUserQuota(ctx, "tenant", client.UserQuotaChange{
		RequestsPerSecond: *tenantRequestsFlag, NoRequestLimit: *tenantRequestsFlag == 0,
		BytesPerSecond: *tenantBytesFlag, NoByteLimit: *tenantBytesFlag == 0,
	})
	must(b, err)
	return admin, connect("tenant")
}
