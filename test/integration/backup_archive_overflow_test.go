package integration

import (
	"crypto/rand"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestSpoolOverflowSurvivesRestart crashes a node while it is discarding log segments because its
// upload spool is full. After the restart, the node must mark that period as unrestorable and take
// a full backup.
func TestSpoolOverflowSurvivesRestart(t *testing.T) {
	long.Test(t)
	configure, dir := newArchiveConfigurer(t), ""
	c := newParallelCluster(t, testcluster.Options{Nodes: 1, Configure: func(i int, cfg *config.Config) {
		configure(i, cfg)
		cfg.ArchiveSpool, dir = 1<<20, cfg.Archive
	}})
	c.setArchiving(true)
	c.waitArchived(0)

	must(t, os.Rename(dir, dir+".away"))
	filler := make([]byte, 500_000)
	for _, k := range []string{"a", "b", "c"} {
		_, _ = rand.Read(filler) // it never fails
		c.put(0, &pb.PutRequest{Key: key(k, ""), Value: filler})
	}
	c.eventuallyWithWrites("the spool overflows", func() bool { return strings.Contains(c.Log(0), "spool is full") })
	during := time.Now()
	c.Crash(0)
	must(t, os.Rename(dir+".away", dir))
	c.Configure(0, func(cfg *config.Config) { cfg.ArchiveSpool = 64 << 20 })
	c.Start(0)
	c.WaitReady()
	c.waitArchived(0)

	req := &pb.RestoreBucketRequest{Bucket: "default", To: "copy", AtMs: during.UnixMilli()}
	if _, err := c.Admin(0).RestoreBucket(t.Context(), req); err == nil || !strings.Contains(err.Error(), "spool overflowed") {
		t.Fatalf("a restore to a time during the overflow returned %v", err)
	}
	req.AtMs = 0
	c.eventuallyWithWrites("the latest time is restorable", func() bool {
		_, err := c.Admin(0).RestoreBucket(t.Context(), req)
		return err == nil
	})
}
