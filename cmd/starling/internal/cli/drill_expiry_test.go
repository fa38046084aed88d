package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// pauseDrill holds back the first reply that satisfies matches until the callback has returned.
func pauseDrill(c cli, matches func(reply any) bool, during func()) {
	var once sync.Once
	c.cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
		if matches(reply) {
			once.Do(during)
		}
		return nil
	})
}

func isRestoreStartedReply(reply any) bool {
	r, ok := reply.(*pb.RestoreBucketResponse)
	return ok && r.GetBucket().GetId() != 0
}

func wantDrillPasses(t *testing.T, c cli, compared, changed int64) {
	t.Helper()
	r := c.run(t, "drill", "restore", "carts", "-o", "json", "--timeout", "5m")
	if d := parseDrillReport(t, r); r.code != cmdenv.ExitOK || d.Restore.Compared != compared ||
		d.Restore.Changed != changed {
		t.Errorf("exit %d, want %d items compared and %d changed: %+v", r.code, compared, changed, d)
	}
}

// TestDrillSkipsExpiringItems checks that a drill passes if an item expires between the reads of
// the original bucket and the restored copy.
func TestDrillSkipsExpiringItems(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		c.mustRun(t, "set", "session", "x", "-b", "carts", "--ttl", "30s")
		pauseDrill(c, func(reply any) bool {
			page, ok := reply.(*pb.ScanResponse)
			return ok && strings.Contains(page.String(), "session")
		}, func() { time.Sleep(time.Minute) })
		wantDrillPasses(t, c, 10, 1)
	})
}

// TestDrillSkipsTouchedItems checks that a drill passes if an item's TTL is extended after the
// restore point, so that the item expires only in the restored copy.
func TestDrillSkipsTouchedItems(t *testing.T) {
	withDrillCluster(t, func(t *testing.T, c cli) {
		c.mustRun(t, "set", "session", "x", "-b", "carts", "--ttl", "30s")
		pauseDrill(c, isRestoreStartedReply, func() {
			c.mustRun(t, "touch", "session", "-b", "carts", "--ttl", "1h")
			time.Sleep(time.Minute)
		})
		wantDrillPasses(t, c, 10, 1)
	})
}

// TestDrillIgnoresPurgedTombstones checks that a drill passes if the restored copy has a tombstone
// sibling that the original bucket has already purged.
func TestDrillIgnoresPurgedTombstones(t *testing.T) {
	long.Test(t)
	withDrillCluster(t, func(t *testing.T, c cli) {
		c.mustRun(t, "delete", "user:5", "-b", "carts")
		c.mustRun(t, "put", "user:5", "concurrent", "-b", "carts")
		versions := func() int {
			return strings.Count(c.mustRun(t, "get", "user:5", "-b", "carts", "-o", "json"), `"request_id"`)
		}
		if n := versions(); n != 2 {
			t.Fatalf("the item has %d versions, want a tombstone and a value", n)
		}
		for deadline := time.Now().Add(time.Hour); versions() == 2; time.Sleep(time.Minute) {
			if time.Now().After(deadline) {
				t.Fatal("the tombstone was not purged")
			}
		}
		wantDrillPasses(t, c, 10, 0)
	})
}

// TestDrillRecordsFailure checks that a drill whose restore fails is still recorded, so that an
// unattended drill triggers the alert.
func TestDrillRecordsFailure(t *testing.T) {
	long.Test(t) // the drill polls the archive for ten simulated minutes
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.StartWith(t, configure, "default")}
		c.mustRun(t, "backup", "enable")
		time.Sleep(2 * time.Second)
		c.mustRun(t, "bucket", "create", "carts")
		for _, key := range []string{"a", "b", "c"} {
			c.mustRun(t, "set", key, "x", "-b", "carts")
			time.Sleep(5 * time.Second)
		}
		logs, err := filepath.Glob(filepath.Join(s.dir, "*", "*", "log", "*", "*", "*"))
		if err != nil || len(logs) < 3 {
			t.Fatalf("found %d log objects: %v", len(logs), err)
		}
		if err := os.Remove(logs[len(logs)-2]); err != nil {
			t.Fatal(err)
		}
		if r := c.run(t, "drill", "restore", "carts"); r.code == cmdenv.ExitOK {
			t.Fatalf("the drill passed: %s", r.out)
		}
		if list := c.mustRun(t, "drill", "list"); !strings.Contains(list, "the drill did not finish") {
			t.Errorf("the failure was not recorded:\n%s", list)
		}
	})
}
