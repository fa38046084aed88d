package node

import (
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/node/admin"
	"github.com/starling-db/starling/node/diskgrowth"
)

// openAdmin creates the admin service and the registry of long-running tasks. Gossip must be running.
func (n *Node) openAdmin() {
	n.tasks = task.New(n.cfg.Name, n.opts.Now)
	n.undoItemStore.ItemStore = n.kv
	undoRunner := undo.New(undo.Options{
		FS: n.store.Disk().ScratchFS(), Dir: n.opts.FS.PathJoin(n.cfg.Dir, restore.UndoDir),
		Items: &n.undoItemStore, Tasks: n.tasks,
		Metadata: n.metadataManager, Clock: n.clock, Rand: n.opts.Rand, Log: n.log,
	})
	n.diskGrowth = diskgrowth.New(diskgrowth.Options{
		Store: n.store, Metadata: n.metadataManager, Now: n.opts.Now, Logger: n.log,
	})
	n.admin = admin.New(admin.Options{
		Config: n.cfg, Version: Version, Log: n.log, Stopping: n.stoppingCtx,
		Store: n.store, Clock: n.clock, Status: n.status, Admission: n.admission, Tasks: n.tasks,
		Load: n.load, SlowLog: n.slowLog, Faults: n.faults, Activity: n.activity, Transactions: n.transactions,
		StreamLag: n.largestStreamLag, DiskGrowth: n.diskGrowth, FullestCounter: n.replicas.FullestCounter,
		Metadata: n.metadataManager, View: n.view, Buckets: n.buckets, Gossip: n.membership,
		Detector: n.failureDetector, Processes: n.processes, Prober: n.prober,
		Peers: n.peers, EpochConsensus: n.epochConsensus, Topology: n.topology, RangeStreamer: n.rangeStreamer,
		RepairSessions: n.repairSessions, WatermarkRounds: n.watermarkRounds, Watermarks: n.watermarks,
		Backup: n.backup, ReplicationLag: n.replicationLag, DrainStream: n.drainStream,
		Undo: undoRunner, Eraser: n.kv, TableKeys: n.kv,
		Access: n.accessControl, Keys: n.sharedKeys, ExposurePolicy: n.exposurePolicy, Certs: n.tls.certs,
		DataKeyFingerprint: n.dataKeyFingerprint, Issuers: n.issuers,
	})
}
