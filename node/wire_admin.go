package node

import (
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/task"
	"github.com/starling-db/starling/node/admin"
)

// openAdmin creates the admin service and the registry of long-running tasks. Gossip must be running.
func (n *Node) openAdmin() {
	n.tasks = task.New(n.cfg.Name, n.opts.Now)
	n.undoItems.Items = n.kv
	undoRunner := undo.New(undo.Options{
		FS: n.opts.FS, Dir: n.opts.FS.PathJoin(n.cfg.Dir, backup.UndoDir), Items: &n.undoItems, Tasks: n.tasks,
		State: n.metadataManager, Clock: n.clock, Rand: n.opts.Rand, Log: n.log,
	})
	n.admin = admin.New(admin.Options{
		Config: n.cfg, Version: Version, Log: n.log, Stopping: n.stopping,
		Store: n.store, Clock: n.clock, Status: n.status, Admission: n.admission, Tasks: n.tasks,
		SlowLog: n.slowLog, Faults: n.faults,
		State: n.metadataManager, View: n.view, Buckets: n.buckets, Gossip: n.membership, Detector: n.failureDetector,
		Peers: n.peers, Decider: n.epochConsensus, Topology: n.topology, Mover: n.rangeStreamer,
		Sessions: n.repairSessions, Rounds: n.watermarkRounds, Watermarks: n.watermarks, Backup: n.backup,
		Undo:   undoRunner,
		Access: n.security, Keys: n.sharedKeys, Exposure: n.exposure, Certs: n.tls.certs,
	})
}
