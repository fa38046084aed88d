package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"os"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	archived "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
)

// TestArchiveReadSkipsOtherBuckets checks that nodes index their archive objects: reading a bucket
// with 1% of the data must fetch at most 10% of the archive. Half of the data is in full backups,
// and half is in the log.
func TestArchiveReadSkipsOtherBuckets(t *testing.T) {
	long.Test(t)
	configure, settings := newArchiveConfigurer(t), new(config.Config)
	configure(0, settings)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, Configure: configure})
	c.createBucket(&pb.Bucket{Name: "small"})
	const items = 200
	write := func(prefix string) {
		for i := range items {
			for bucket, size := range map[string]int{"default": 19_800, "small": 200} {
				value := make([]byte, size)
				_, _ = rand.Read(value) // never fails
				c.put(i%3, &pb.PutRequest{Bucket: bucket, Key: key(numberedName(prefix, i), ""), Value: value})
			}
		}
	}
	write("full")
	c.setArchiving(true)
	c.eventuallyWithWrites("every partition has a full backup", func() bool {
		_, err := c.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "small", To: "plan"})
		return err == nil
	})
	write("log")
	c.waitArchived(0)

	text, err := os.ReadFile(settings.ArchiveKey)
	must(t, err)
	k, err := archive.ParseKey(text)
	must(t, err)
	archiveStore, err := store.Open(settings.Archive, store.Options{})
	must(t, err)
	folders, err := archived.ListClusterFolders(t.Context(), archiveStore)
	must(t, err)
	archiveStore = archiveStore.Sub(folders[0])
	var read, found atomic.Int64
	var metered memarchive.Overrides
	metered.Read = func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
		r, err := archiveStore.Read(ctx, name, from, size)
		if err != nil {
			return nil, err
		}
		defer func() { _ = r.Close() }()
		b, err := io.ReadAll(r)
		read.Add(int64(len(b)))
		return io.NopCloser(bytes.NewReader(b)), err
	}
	h, err := archived.Read(t.Context(), metered.Apply(archiveStore), k)
	must(t, err)
	cut, err := h.PlanCut(t.Context(), archived.Bucket{ID: c.lookUpBucket(0, "small").GetId()}, h.Frontier, 1)
	must(t, err)
	must(t, cut.ForEachItem(t.Context(), func([]byte, causal.State) error { found.Add(1); return nil }))
	size := int64(0)
	for entry, err := range archiveStore.List(t.Context(), "", "") {
		must(t, err)
		size += entry.Size
	}
	t.Logf("read %d of %d bytes", read.Load(), size)
	if found.Load() < 2*items || read.Load() > size/10 {
		t.Errorf("found %d items, want %d from at most 10 %% of the bytes", found.Load(), 2*items)
	}
}
