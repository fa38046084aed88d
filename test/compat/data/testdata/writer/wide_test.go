//go:build !release_3473b90 && !release_29c39ac && !release_4c0d286 && !release_dbc9d3c5 && !release_eec294f3

package writer

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/compat/release"
)

const wideNodes = 9

// TestWriteWide generates wide.tar.gz, a second cluster whose buckets have nine replicas.
func TestWriteWide(t *testing.T) {
	if *writeFlag == "" {
		t.Fatal("the -write flag is required")
	}
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(written))
		initArchive(t, dir)
		c := testcluster.New(t, testcluster.Options{
			Nodes: wideNodes, RealDisk: true,
			Configure: func(i int, o *config.Config) {
				o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
				o.Zone = fmt.Sprintf("dc%d/%d", i/3, i)
				configureArchive(dir, o)
			},
		})
		w := &writer{t: t, c: c, cl: c.Client(), dir: dir, keys: map[string][]client.Key{}}
		w.must(nil, w.cl.SetArchiving(t.Context(), true))
		w.wideBuckets()
		w.awaitArchive()
		w.strandFirstAttempt()
		for i := range wideNodes {
			c.Stop(i)
		}
		w.must(nil, release.Pack(dir, filepath.Join(*writeFlag, "wide.tar.gz")))
	})
}

func (w *writer) wideBuckets() {
	w.t.Helper()
	nine := client.Datacenters{"dc0": 3, "dc1": 3, "dc2": 3}
	for _, b := range []client.Bucket{
		{Name: "carts", Datacenters: nine, Durability: client.DurabilityMemory},
		{Name: "last", Datacenters: nine, Conflict: client.ConflictLWW, W: client.Replicas(8)},
		{Name: linearBucket, Datacenters: nine, Conflict: client.ConflictLinearizable},
	} {
		w.create(b)
		w.put(b.Name, "plain", "", "value")
	}
	w.must(nil, w.cl.SetBucketDefaults(w.t.Context(), client.BucketDefaults{Datacenters: nine}))
}

// strandFirstAttempt leaves the first attempt of a write only on the last node, and its retry on the others.
func (w *writer) strandFirstAttempt() {
	w.t.Helper()
	const last = wideNodes - 1
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	w.must(nil, err)
	put := &pb.PutRequest{
		Bucket: "carts", Key: &pb.ItemKey{PartitionKey: []byte("retried")}, Value: []byte("old"),
		RequestId: id[:], Attempt: pb.Attempt_ATTEMPT_FIRST,
	}
	w.c.Isolate(last)
	ctx, cancel := context.WithTimeout(w.t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := w.c.KV(last).Put(ctx, put); err == nil {
		w.t.Fatal("the isolated node acknowledged the first attempt")
	}
	put.Attempt = pb.Attempt_ATTEMPT_RETRY
	w.must(w.c.KV(0).Put(w.t.Context(), put))
}
