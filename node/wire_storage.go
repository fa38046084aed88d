package node

import (
	"context"
	"fmt"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/node/clockguard"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// openStorage opens the data directory and restores the hybrid logical clock from it.
func (n *Node) openStorage(ctx context.Context, undo *cleanupStack) error {
	name := n.cfg.Name
	if n.dryRun {
		name = "" // keep the name stored in the directory
	}
	o := storage.Options{
		Dir: n.cfg.Dir, FS: n.opts.FS, Name: name, Rand: n.opts.Rand, Logger: n.log,
		CacheBytes: int64(n.cfg.CacheBytes), MemTableBytes: int64(n.cfg.MemTableBytes),
		ItemCacheBytes:     toItemCacheSizeOption(n.cfg.ItemCacheBytes),
		HintBytesPerTarget: int64(n.cfg.HintBytesPerTarget), HintBytesTotal: int64(n.cfg.HintBytes),
		MaxChunkItems: n.opts.MaxChunkItems, MinCachedDeadItems: n.opts.MinCachedDeadItems,
		MaxLatchesPerPart: n.opts.MaxLatchesPerPart,
		MaxSiblings:       n.cfg.MaxSiblings, MaxStateBytes: itemSizeLimit(n.cfg),
		DiskReserve: int64(n.cfg.DiskReserve), LargeReadMemoryBytes: int64(n.memory.RecordLoads),
		MaxOpenFiles: databaseFileLimit(n.opts.FileLimit, n.memory.Limit), KeepAfterCrash: n.dryRun,
	}
	if err := n.addDataKeys(ctx, &o); err != nil {
		return err
	}
	store, err := storage.Open(o)
	if n.opts.OnEncrypting(""); err != nil {
		return err
	}
	undo.add(store.Close)
	n.logCrash(store) // a start that fails later closes the store cleanly, so the next one would not know
	if err := n.checkMayUseDirectory(store.Identity()); err != nil {
		return err
	}
	n.store, n.id = store, ring.NodeID(store.Identity().NodeID)
	leaves := n.leafMemory()
	n.memory = n.cfg.MemoryBudgetWithLeaves(n.memory.Limit, leaves, leaves)
	bound := max(store.HLCBound(), store.WatermarkStore().ClosedTimestamp())
	n.clock = causal.NewClock(n.opts.Now, n.cfg.MaxClockOffset, bound)
	n.clockGuard = clockguard.New(n.clock, store, n.metrics, n.opts.Elapsed, n.cfg.RequestTimeout)
	return nil
}

// checkMayUseDirectory returns an error if the directory is fenced or belongs to another cluster.
func (n *Node) checkMayUseDirectory(id storage.Identity) error {
	if err := (fence{n}).checkStart(); err != nil {
		return err
	}
	return checkDataDirCluster(n.cfg, id)
}

// logCrash says so if the previous process did not close the store.
func (n *Node) logCrash(store *storage.Store) {
	switch {
	case n.dryRun || !store.AfterCrash():
	case storage.HasFailureMarker(n.opts.FS, n.cfg.Dir): // consumeFailureMarker gives the real reason
	case store.MerkleTrees().NeedsRecount():
		// While a recount is pending, an orderly stop leaves no record either.
		n.log.Info("cannot tell how the previous process of this node ended, because a recount of its items was pending")
	default:
		n.log.Warn("starting after a crash, a kill or a power loss; the previous process of this node did not shut down")
	}
}

const (
	// memoryLimitPerFile is the part of a memory limit that allows one open database file. A file's
	// reader takes a few KiB; its index and filter are in the block cache.
	memoryLimitPerFile = 256 << 10
	// maxDatabaseFiles applies if the open-file limit is unknown or practically infinite.
	maxDatabaseFiles = 1 << 17
)

// databaseFileLimit returns the number of files that the database may keep open. The listeners may
// take 3/4 of fileLimit, and outgoing connections and other files need the remaining eighth.
func databaseFileLimit(fileLimit int, memoryLimit config.Bytes) int {
	files := min(fileLimit/8, maxDatabaseFiles)
	if memoryLimit == 0 {
		return files
	}
	return min(files, max(int(memoryLimit/memoryLimitPerFile), storage.DefaultMaxOpenFiles))
}

// toItemCacheSizeOption converts the cache size setting to the storage option. A setting of 0 disables the
// cache. Package storage treats 0 as "use the default", so 0 becomes -1.
func toItemCacheSizeOption(configured config.Bytes) int64 {
	if configured == 0 {
		return -1
	}
	return int64(configured)
}

// checkDataDirCluster returns an error if the data directory belongs to a different cluster.
func checkDataDirCluster(c config.Config, id storage.Identity) error {
	if !id.HasCluster() || id.Cluster == c.Cluster {
		return nil
	}
	return fmt.Errorf("data directory %s belongs to cluster %q, not %q; "+
		"use a different directory (--dir) or the matching cluster name (--cluster)",
		c.Dir, id.Cluster, c.Cluster)
}

// itemSizeLimit returns the maximum encoded size of an item. That size includes version metadata, so
// the limit is raised if --max-state-bytes leaves no space for the metadata of one maximum value.
func itemSizeLimit(cfg config.Config) int64 {
	const metadataBytes = 128 << 10 // several times the request IDs that a hot linearizable item retains
	return int64(max(cfg.MaxStateBytes, cfg.MaxValueBytes+min(cfg.MaxValueBytes, metadataBytes)))
}
