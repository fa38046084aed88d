package integration

import (
	"archive/zip"
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

var rewriteArchive = flag.Bool("rewrite-archive", false, "write testdata/archive-1.zip anew: never again once a release writes that format")

// goldenArchiveContents holds the expected contents of a golden archive. It is stored with the archive as
// want.json.
type goldenArchiveContents struct {
	At          time.Time           `json:"at"`
	PointInTime map[string][]string `json:"atThat"`
	Latest      map[string][]string `json:"latest"`
}

// TestRestoreOldArchive checks that an archive written by an earlier release still restores to the
// same contents.
func TestRestoreOldArchive(t *testing.T) {
	long.Test(t)
	const file = "testdata/archive-1.zip"
	if *rewriteArchive {
		writeGoldenArchive(t, file)
	}
	zipFile, err := zip.OpenReader(file)
	must(t, err)
	defer zipFile.Close()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, zipFile))
	text, err := os.ReadFile(filepath.Join(dir, "want.json"))
	must(t, err)
	var want goldenArchiveContents
	must(t, json.Unmarshal(text, &want))

	c := newParallelCluster(t, testcluster.Options{Nodes: 3, IgnoreUnrelatedGoroutines: true,
		Configure: func(_ int, c *config.Config) {
			c.Archive, c.ArchiveKey = filepath.Join(dir, "archive"), filepath.Join(dir, "key")
		}})
	c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "carts", To: "then", AtMs: want.At.UnixMilli()})
	c.wantContents(1, "then", want.PointInTime)
	c.restoreAndWait(1, &pb.RestoreBucketRequest{Bucket: "carts", To: "latest"})
	c.wantContents(2, "latest", want.Latest)
	all, err := c.Admin(0).RestoreCluster(t.Context(), &pb.RestoreClusterRequest{Apply: true})
	must(t, err)
	if w := all.GetWarnings(); len(w) != 1 || !strings.Contains(w[0], "has no users or grants because an older release wrote it") {
		t.Errorf("the warnings are %q", w)
	}
	c.Eventually("the cluster is restored", func() bool {
		return len(c.describeArchive(0).GetRestores())+len(c.describeArchive(1).GetRestores())+len(c.describeArchive(2).GetRestores()) == 0
	})
	c.wantContents(0, "carts", want.Latest)
	if len(want.PointInTime) != 40 || len(want.Latest) != 30 {
		t.Errorf("the archive has %d and %d items", len(want.PointInTime), len(want.Latest))
	}
}

// writeGoldenArchive writes a golden archive that contains siblings, deletes, overwrites and full
// backups.
func writeGoldenArchive(t *testing.T, file string) {
	var dir, secret string
	configure := newArchiveConfigurer(t)
	c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, c *config.Config) {
		configure(i, c)
		c.ArchiveInterval, c.Partitions = 2*time.Second, 16
		dir, secret = c.Archive, c.ArchiveKey
	}})
	c.createBucket(&pb.Bucket{Name: "carts"})
	contexts := map[string][]byte{}
	write := func(from, to int, value string) {
		for i := from; i < to; i++ {
			k := numberedName("k", i)
			contexts[k] = c.put(i%3, &pb.PutRequest{Bucket: "carts", Key: key(k, ""), Value: []byte(value + k), Context: contexts[k]}).GetContext()
		}
	}
	write(0, 20, "old ")
	c.setArchiving(true)
	c.waitArchived(0)
	c.Eventually("all partitions have a full backup", func() bool {
		_, err := c.Admin(1).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "carts", To: "later"})
		return err == nil
	})
	for i := range 8 {
		write(10+3*i, 40, "new ") // to get packs, temporarily set packPeriod in internal/backup/spool to 6 s
		time.Sleep(time.Second)
	}
	c.put(0, &pb.PutRequest{Bucket: "carts", Key: key("k0001", ""), Value: []byte("sibling")})
	want := goldenArchiveContents{
		PointInTime: c.bucketContents(0, "carts"), At: time.Now().Truncate(time.Second).Add(time.Second),
	}
	time.Sleep(time.Until(want.At) + 100*time.Millisecond)
	for i := range 10 {
		c.delete(i%3, &pb.DeleteRequest{Bucket: "carts", Key: key(numberedName("k", i), "")})
	}
	write(20, 25, "bad ")
	want.Latest = c.bucketContents(0, "carts")
	c.waitArchived(1)
	text, err := json.MarshalIndent(want, "", "  ")
	must(t, err)
	out := t.TempDir()
	must(t, os.WriteFile(filepath.Join(out, "want.json"), text, 0o600))
	text, err = os.ReadFile(secret)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(out, "key"), text, 0o600))
	must(t, os.CopyFS(filepath.Join(out, "archive"), os.DirFS(dir)))
	zipFile, err := os.Create(file)
	must(t, err)
	w := zip.NewWriter(zipFile)
	must(t, w.AddFS(os.DirFS(out)))
	must(t, w.Close())
	must(t, zipFile.Close())
}
