package data

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/storage"
)

const (
	// goldenLimit is the size of both bucket limits and of the quota of indexedBucket, in bytes.
	goldenLimit = 1000
	// indexedBucket has reached its quota only because its index counts.
	indexedBucket = "indexed"
)

// checkLimits checks that the bucket limits are listed, and that each of them rejects writes.
func checkLimits(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	ring, err := c.Client().Ring(t.Context())
	must(t, err)
	want := []client.BucketLimit{{Pattern: "each-*", MaxBytes: goldenLimit}, {Pattern: "total-*", TotalBytes: goldenLimit}}
	if !slices.Equal(ring.BucketLimits, want) {
		t.Errorf("the limits are %+v, want %+v", ring.BucketLimits, want)
	}
	awaitFull(t, c, "each-a")
	awaitFull(t, c, "total-a")
}

// checkIndexQuota checks that the quota of indexedBucket still covers its index.
func checkIndexQuota(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	awaitFull(t, c, indexedBucket)
	buckets, err := c.Client().ListBuckets(t.Context(), client.OnlyBucket(indexedBucket), client.WithUsage())
	must(t, err)
	if b := buckets[0]; b.MaxBytes != goldenLimit || b.Bytes >= goldenLimit {
		t.Errorf("the items have %d of %d bytes, want less than a quota of %d", b.Bytes, b.MaxBytes, goldenLimit)
	}
}

// awaitFull waits until the nodes have measured a bucket and reject a write. The writes that pass until then
// are too small to fill it.
func awaitFull(t *testing.T, c *testcluster.Cluster, bucket string) {
	t.Helper()
	cl := c.Client()
	c.Eventually(bucket+" rejects a write", func() bool {
		_, err := cl.Put(t.Context(), bucket, client.NewKey("k", ""), []byte("v"))
		if errors.Is(err, client.ErrBucketQuota) {
			return true
		}
		time.Sleep(time.Second)
		return false
	})
}

// checkIndexesAwaitCount checks that a stopped node's indexes are built, and will be counted again. That pass adds
// the entries that releases up to 0.8 left out.
func checkIndexesAwaitCount(t *testing.T, s *storage.Store) {
	t.Helper()
	indexes := s.Indexes().Progress()
	if len(indexes) != 2 {
		t.Errorf("%s has %d indexes, want 2", s.Identity().Name, len(indexes))
	}
	for id, progress := range indexes {
		if _, counted := s.Indexes().Counts(id); counted || progress != 1 {
			t.Errorf("%s has index %v with the progress %v, counted: %t; want 1 and false", s.Identity().Name, id, progress, counted)
		}
	}
}
