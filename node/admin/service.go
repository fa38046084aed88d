// Package admin implements the Cluster gRPC service, which operators and tools use to inspect and
// manage a cluster: status and repair lag, buckets, topology changes, backup and restore, access
// control, drills and long-running tasks.
//
// Any node can serve a request. Cluster-wide queries fan out to all nodes and list those that did
// not respond. Requests about a task are forwarded to the node that runs it. The methods with
// "Local" in their names handle the peer side of these requests.
//
// [Service] is composed of one handler per area. Each handler holds only the components that it uses.
package admin

import (
	"context"
	"log/slog"
	"time"

	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/activity"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/diskgrowth"
	"github.com/starling-db/starling/node/fault"
	"github.com/starling-db/starling/node/heartbeat"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/replag"
	"github.com/starling-db/starling/node/security"
	"github.com/starling-db/starling/node/telemetry/slowlog"
	"github.com/starling-db/starling/node/top"
	"github.com/starling-db/starling/node/topology"
	"github.com/starling-db/starling/node/topology/consensus"
	"github.com/starling-db/starling/node/transaction"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// Service implements the Cluster gRPC service on the client port. Each RPC belongs to exactly one of
// the embedded handlers.
type Service struct {
	// Embedding UnsafeClusterServer instead of UnimplementedClusterServer makes an RPC without a
	// handler a compile error.
	pb.UnsafeClusterServer

	*statusHandler
	*bucketHandler
	*topologyHandler
	*backupHandler
	*taskHandler
	*erasureHandler
	*topHandler
	*securityHandler
	*faultHandler
	*activityHandler
}

// Options holds the dependencies of a Service. All fields are required, except for Certs.
type Options struct {
	Config  config.Config
	Version string
	Log     *slog.Logger
	// Stopping is canceled when the node begins to shut down.
	Stopping context.Context

	// The local node.
	Store     *storage.Store
	Clock     *causal.Clock
	Status    *cluster.ServingStatus
	Admission *admission.Gate
	Tasks     *task.Registry
	SlowLog   *slowlog.Recorder
	Load      *top.Recorder
	Faults    *fault.Injector
	Activity  *activity.Recorder

	// Transactions supplies, for status reports, the number of item locks and transaction records
	// that transaction recovery has failed to clean up.
	Transactions *transaction.Manager
	// StreamLag returns the largest publication lag of a DynamoDB stream on this node.
	StreamLag func() (table string, lag time.Duration)
	// DrainStream publishes the last records of a bucket's DynamoDB stream, if it has one, before a drop.
	DrainStream func(ctx context.Context, bucket string) error
	// DiskGrowth predicts when this node's disk will be full.
	DiskGrowth *diskgrowth.Monitor

	// Membership and topology.
	Metadata       *metadata.Manager
	View           *cluster.View
	Buckets        *cluster.BucketResolver
	Gossip         *membership.Membership
	Detector       *membership.Detector
	Processes      *transport.Processes
	Peers          *peers.Peers
	Prober         *heartbeat.Prober
	EpochConsensus *consensus.EpochPaxos
	Topology       *topology.Manager
	RangeStreamer  *transfer.Mover

	// Repair and backup.
	RepairSessions  *repair.Sessions
	WatermarkRounds *repair.Rounds
	Watermarks      *watermark.Table
	FullestCounter  func() (bucket uint64, writers int)
	ReplicationLag  *replag.Monitor
	Backup          *backup.Service
	Undo            *undo.Runner // runs the tasks that revert a bucket's writes in a time window
	Eraser          ItemEraser
	TableKeys       TableKeyChecker

	// Security. Certs is nil if the node has no certificates.
	Access         *security.Access
	Keys           *security.Keys
	ExposurePolicy *security.ExposurePolicy
	Certs          *certs.Manager
	// DataKeyFingerprint is empty if the node does not encrypt its data directory.
	DataKeyFingerprint string
	// Issuers is nil if the node accepts no tokens of other issuers.
	Issuers *security.Issuers
}

// New returns a Service with one handler for each area.
func New(o Options) *Service {
	s := &Service{topHandler: newTopHandler(o)}
	s.topologyHandler = &topologyHandler{
		clock: o.Clock, self: o.View.Self(), log: o.Log, tasks: o.Tasks, metadataManager: o.Metadata, view: o.View,
		buckets: o.Buckets, detector: o.Detector, epochConsensus: o.EpochConsensus, topology: o.Topology,
		rangeStreamer: o.RangeStreamer,
	}
	s.bucketHandler = &bucketHandler{
		self: o.View.Self(), readiness: o.Status, log: o.Log, store: o.Store, metadataManager: o.Metadata, view: o.View,
		buckets: o.Buckets, peers: o.Peers, topologyHandler: s.topologyHandler, drainStream: o.DrainStream,
	}
	s.statusHandler = &statusHandler{
		cfg: o.Config, self: o.View.Self(), readiness: o.Status, version: o.Version,
		store: o.Store, clock: o.Clock, admission: o.Admission, slowLog: o.SlowLog, metadataManager: o.Metadata,
		view: o.View, buckets: o.Buckets, gossip: o.Gossip, detector: o.Detector, peers: o.Peers,
		processes: o.Processes, diskGrowth: o.DiskGrowth, prober: o.Prober, access: o.Access, backup: o.Backup,
		transactions: o.Transactions, streamLag: o.StreamLag, replicationLag: o.ReplicationLag,
		fullestCounter: o.FullestCounter,
		repairSessions: o.RepairSessions, watermarkRounds: o.WatermarkRounds, watermarks: o.Watermarks,
		exposurePolicy: o.ExposurePolicy, rangeStreamer: o.RangeStreamer, certs: o.Certs,
		dataKeyFingerprint: o.DataKeyFingerprint, sharedSettings: newSharedSettings(o.Config), issuers: o.Issuers,
		bucketHandler: s.bucketHandler, topologyHandler: s.topologyHandler,
	}
	s.topologyHandler.lossContext = s.statusHandler.lossContext
	s.securityHandler = &securityHandler{
		clock: o.Clock, admission: o.Admission, metadataManager: o.Metadata, view: o.View, access: o.Access, keys: o.Keys,
		certs: o.Certs,
	}
	s.faultHandler = &faultHandler{
		cfg: o.Config, faults: o.Faults, metadataManager: o.Metadata, statusHandler: s.statusHandler,
	}
	s.activityHandler = &activityHandler{
		recorder: o.Activity, buckets: o.Buckets, store: o.Store, clock: o.Clock, view: o.View, peers: o.Peers,
		watermarks: o.Watermarks, certs: o.Certs, statusHandler: s.statusHandler,
	}
	s.backupHandler = &backupHandler{
		cfg: o.Config, log: o.Log, metadataManager: o.Metadata, buckets: o.Buckets, backup: o.Backup, access: o.Access,
		bucketHandler: s.bucketHandler, securityHandler: s.securityHandler,
		topologyHandler: s.topologyHandler, tableKeys: o.TableKeys,
	}
	s.taskHandler = &taskHandler{
		cfg: o.Config, self: o.View.Self(), log: o.Log, stopping: o.Stopping, clock: o.Clock,
		tasks: o.Tasks, metadataManager: o.Metadata, view: o.View, buckets: o.Buckets, detector: o.Detector,
		peers: o.Peers, repairSessions: o.RepairSessions, backup: o.Backup, undoRunner: o.Undo, tableKeys: o.TableKeys,
	}
	s.erasureHandler = &erasureHandler{
		taskHandler: s.taskHandler, items: o.Eraser, admission: o.Admission, store: o.Store, watermarkRounds: o.WatermarkRounds,
		slots: make(chan struct{}, maxRunningErasures),
	}
	return s
}
