package node

import (
	"context"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/node/config"
)

// openBackup creates the backup service and starts recording changes.
func (n *Node) openBackup(ctx context.Context) error {
	n.backup = backup.New(backup.Options{
		Config: backupConfig(n.cfg), Self: n.id, Store: n.store, Clock: n.clock, State: n.metadataManager,
		Log: n.log, FS: n.opts.FS, Now: n.opts.Now, Rand: n.opts.Rand,
		Open: n.opts.OpenArchive, Access: n.accessControl.Manager(), Budget: n.backgroundBudget,
		Members: n.view, Status: n.status, Peers: n.peers, Prober: n.prober, Replicas: n.replicas,
		Rounds: n.watermarkRounds, Sessions: n.repairSessions, Purger: n.tombstonePurger,
	})
	return n.backup.Archiver.Start(ctx)
}

func backupConfig(c config.Config) backup.Config {
	return backup.Config{
		Name: c.Name, Dir: c.Dir, Archive: c.Archive, ArchiveKey: c.ArchiveKey, ArchiveCA: c.ArchiveCA,
		ArchiveCredentials: c.ArchiveCredentials, ArchiveCredentialsSource: c.ArchiveCredentialsSource,
		ArchiveInterval: c.ArchiveInterval, ArchiveLock: c.ArchiveLock, ArchiveSpool: int64(c.ArchiveSpool),
		BaseInterval: c.BaseInterval, RepairWindow: c.RepairWindow,
	}
}
