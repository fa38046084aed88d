package node

import (
	"context"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// openBackup creates the backup service and starts recording changes.
func (n *Node) openBackup(ctx context.Context) error {
	n.backup = backup.New(backup.Options{
		Config: backupConfig(n.cfg), Self: n.id, Store: n.store, Clock: n.clock, Metadata: n.metadataManager,
		Log: n.log, FS: n.store.Disk().FS(), Now: n.opts.Now, Rand: n.opts.Rand,
		OpenStore: n.opts.OpenArchive, Access: n.accessControl.Manager(), Budget: n.backgroundBudget,
		Members: n.view, Status: n.status, Peers: n.peers, Prober: n.prober,
		Rounds: n.watermarkRounds, Sessions: n.repairSessions, Purger: n.tombstonePurger, Restored: n.restoredBuckets,
		FormerWs: func(members []ring.NodeID) map[uint64][]int {
			return n.topology.FormerWs(members) // n.topology is created later
		},
		BucketUsage: func(ctx context.Context, ids []uint64) map[uint64]storage.Usage {
			return n.admin.BucketUsage(ctx, ids) // n.admin is created later
		},
	})
	return n.backup.Archiver.Start(ctx)
}

func backupConfig(c config.Config) backup.Config {
	return backup.Config{
		NodeName: c.Name, DataDir: c.Dir, ArchiveLocation: c.Archive,
		ArchiveKeyFile: c.ArchiveKey, ArchiveCAFile: c.ArchiveCA,
		ArchiveCredentialsFile: c.ArchiveCredentials, ArchiveCredentialsSource: c.ArchiveCredentialsSource,
		ArchiveInterval: c.ArchiveInterval, ObjectLockDuration: c.ArchiveLock, MaxSpoolBytes: int64(c.ArchiveSpool),
		FullBackupInterval: c.BaseInterval, RepairWindow: c.RepairWindow, RepairInterval: c.RepairInterval,
	}
}
