package cli

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestDrillDropsLeftovers checks that a drill drops the temporary buckets left by killed drills. It
// must keep the bucket of a drill that may still be running, and buckets that only have a similar
// name.
func TestDrillDropsLeftovers(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		ago := func(d time.Duration) string { return time.Now().Add(-d).UTC().Format("20060102T150405Z") }
		week := ago(7 * 24 * time.Hour)
		running, similar := "drill-restore-"+ago(20*time.Hour), "drill-restore-"+week+"-keep"
		for _, name := range []string{
			"drill-restore-" + week, "drill-restore-" + week + "-0123abcd", "drill-failover-" + week, running, similar,
		} {
			c.mustRun(t, "bucket", "create", name)
		}
		time.Sleep(5 * time.Second)
		c.mustRun(t, "drill", "restore", "carts")
		wantBuckets(t, c, "carts", "default", similar, running)
	})
}

// TestDrillsOverlap checks that two drills started in the same second both pass and clean up.
func TestDrillsOverlap(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
		var drills sync.WaitGroup
		for _, bucket := range []string{"carts", "default"} {
			time.Sleep(100 * time.Millisecond)
			drills.Go(func() {
				if r := c.run(t, "drill", "restore", bucket); r.code != cmdenv.ExitOK {
					t.Errorf("bucket %s: exit %d: %s%s", bucket, r.code, r.out, r.stderr)
				}
			})
		}
		drills.Wait()
		wantNoDrillLeftovers(t, c)
	})
}

// TestDrillFindsWrongTTL checks that a drill fails if a restored item has lost its expiration time.
func TestDrillFindsWrongTTL(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		c.mustRun(t, "set", "session", "secret", "-b", "carts", "--ttl", "1h")
		var removed atomic.Bool
		c.cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			r, _ := reply.(*pb.BatchGetResponse)
			for _, result := range r.GetResults() {
				if v := result.GetOk().GetVersions(); len(v) == 1 && string(v[0].GetValue()) == "secret" &&
					!removed.Swap(true) {
					v[0].ExpiresAtMs = 0
				}
			}
			return nil
		})
		r := c.run(t, "drill", "restore", "carts", "-o", "json")
		if d := parseDrillReport(t, r); r.code != cmdenv.ExitCheckFailed || d.Restore.Different != 1 {
			t.Errorf("exit %d: %+v", r.code, d)
		}
	})
}

// TestDrillOfEachConflictPolicy checks that a drill can write and restore its marker item in
// last-write-wins and linearizable buckets.
func TestDrillOfEachConflictPolicy(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		for _, policy := range []string{"lww", "linear"} {
			c.mustRun(t, "bucket", "create", policy, "--conflict", policy)
			c.mustRun(t, "set", "a", "x", "-b", policy)
			c.mustRun(t, "set", "b", "x", "-b", policy, "--ttl", "1h")
			if d := parseDrillReport(t, c.run(t, "drill", "restore", policy, "-o", "json")); len(d.Problems) > 0 ||
				d.Restore.Compared != 3 {
				t.Errorf("%s: %+v", policy, d)
			}
		}
	})
}
