package integration

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
)

// A node whose disk becomes unreadable stops. Requests fail over to the other nodes without errors.
func TestUnreadableDisk(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
			cfg.ItemCacheBytes, cfg.CacheBytes, cfg.MemTableBytes = 0, 1<<20, 1<<20
		}})
		cl, ctx := c.Client(), t.Context()
		k := func(i int) client.Key { return client.NewKey(fmt.Sprint(i), "") }
		const items = 600
		for i := range items {
			if _, err := cl.Set(ctx, "default", k(i), make([]byte, 20_000)); err != nil {
				t.Fatal(err)
			}
		}
		c.FailDiskReads(1)
		for i := range items {
			if _, err := cl.Set(ctx, "default", k(i), []byte("new")); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
			if r, err := cl.Get(ctx, "default", k(i)); err != nil || string(r.Versions[0].Value) != "new" {
				t.Fatalf("read %d: %v", i, err)
			}
		}
		select {
		case <-c.Node(1).Done():
			if err := c.Node(1).Err(); !errors.Is(err, storage.ErrFailed) {
				t.Errorf("the node stopped with %v", err)
			}
		case <-time.After(time.Minute):
			t.Error("the node is still running")
		}
	})
}
