package metadata

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// Store is the node's local storage for metadata records. Writes are durable when they return.
type Store interface {
	SetMeta(name string, value []byte) error
	// Meta returns the named record, or nil if it does not exist.
	Meta(name string) ([]byte, error)
	// BindToCluster binds the data directory to a cluster. It is idempotent.
	BindToCluster(clusterID [16]byte, cluster string) error
}

// Clock is the node's hybrid logical clock.
type Clock interface {
	// NowAfter returns a new timestamp that is greater than the given one.
	NowAfter(after causal.HLC) (causal.HLC, error)
}

// Peers gives a Manager access to the other nodes.
type Peers interface {
	// Alive reports whether a member seems reachable.
	Alive(ring.NodeID) bool
	// Candidates lists the other live nodes with the configured cluster name, whether or not they
	// are bootstrapped.
	Candidates() []Candidate
	// PushState sends cluster metadata or a bucket change to a peer, and Propose sends a bootstrap
	// request. Both return the peer's reply and respect ctx.
	PushState(ctx context.Context, to ring.NodeID, req *peerpb.PushState) (*peerpb.PushStateReply, error)
	Propose(ctx context.Context, to ring.NodeID, req *peerpb.Propose) (*peerpb.ProposeReply, error)
}

// LocalData is the bucket data that the node stores. Its methods are called with the Manager's
// state lock held.
type LocalData interface {
	// PrepareEpochChange prepares the node for a newer epoch. It is called before the epoch is
	// persisted, and may be called again after a failure. The Manager calls done once the epoch is
	// installed or installation has failed. from is nil for the node's first epoch. linearGroups lists the
	// replication groups that have linearizable buckets in the new epoch.
	PrepareEpochChange(from, to *ring.Epoch, linearGroups []int) (done func(), err error)
	// IsBucketDeleted reports whether the node has deleted a dropped bucket's data.
	IsBucketDeleted(bucket uint64) bool
}

// callTimeout is the timeout of one RPC to a peer.
const callTimeout = 2 * time.Second

// Options configures a Manager. Fields are required unless they document a default value or a
// meaning for the zero value.
type Options struct {
	// ID is this node's ID, and Cluster is the configured cluster name.
	ID      ring.NodeID
	Cluster string
	// ClusterID is the cluster that the data directory belongs to, or zero if there is none. A node
	// with a cluster ID never bootstraps another cluster.
	ClusterID [16]byte
	// ExpectedMembers is the number of initial members (--bootstrap-expect). If it is 0, this node
	// does not take part in bootstrap.
	ExpectedMembers int
	// AutoJoin makes the node adopt the metadata of any cluster with the configured name, even if
	// that metadata does not list the node yet.
	AutoJoin bool
	// HasSeeds is true if the node was started with --join addresses.
	HasSeeds bool
	// IsBootstrapNode is true if this node should create the cluster. The function IsBootstrapNode
	// computes the value.
	IsBootstrapNode bool
	// FirstSeed, if not nil, lets this node discover after startup that it is the bootstrap node.
	// That happens if the first --join address is this node's host name, but the DNS record did not
	// exist yet at startup.
	FirstSeed FirstSeedChecker
	// Partitions is the partition count of a new cluster. The default is 256.
	Partitions int
	// BootstrapInterval is how often a node without a cluster tries to advance the bootstrap. The
	// default is 250 ms.
	BootstrapInterval time.Duration

	Store Store
	Clock Clock
	// ClockConfirmed reports whether work that no client has requested may take timestamps. By
	// default, it always may.
	ClockConfirmed func() bool
	Peers          Peers
	// Data is nil if the node stores no bucket data.
	Data LocalData
	// Rand generates the random cluster IDs, proposal IDs and incarnation numbers. Outside tests,
	// it is crypto/rand.Reader.
	Rand io.Reader
	// CheckBootstrap, if not nil, returns an error to prevent bootstrapping with the given members.
	CheckBootstrap func(members []Candidate) error
	// ExplainWait, if not nil, returns what this node's addresses contribute to its wait for a cluster, or "".
	// awaitsBootstrapNode is true if the node expects another one to create the cluster. It must not block.
	ExplainWait func(awaitsBootstrapNode bool) string
	// OnDeclaredLost, if not nil, is called when a peer's metadata declares this node's data lost. An
	// error prevents the merge. It runs under the state lock and must not block.
	OnDeclaredLost func() error
	// Logger receives log messages. The default discards them.
	Logger *slog.Logger
	// Tables checks the schemas and indexes of DynamoDB tables. It may be nil.
	Tables TableValidator
}

// FirstSeedChecker checks whether this node has the first address in --join, which makes it the
// bootstrap node.
type FirstSeedChecker interface {
	// IsSelf reports whether the address is now known to refer to this node and to no other.
	IsSelf(ctx context.Context) bool
}

// EnsureDefaults sets unset fields to their defaults.
func (o *Options) EnsureDefaults() {
	if o.ClockConfirmed == nil {
		o.ClockConfirmed = func() bool { return true }
	}
	if o.Partitions == 0 {
		o.Partitions = 256
	}
	if o.BootstrapInterval == 0 {
		o.BootstrapInterval = 250 * time.Millisecond
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// Validate returns an error for the first invalid field.
func (o *Options) Validate() error {
	switch {
	case o.ID.IsZero():
		return errors.New("cluster state: no node id")
	case o.Cluster == "" || len(o.Cluster) > maxNameBytes:
		return fmt.Errorf("cluster state: the cluster name is %d bytes long, but must be 1 to %d bytes",
			len(o.Cluster), maxNameBytes)
	case o.ExpectedMembers < 0 || o.ExpectedMembers > maxNodes:
		return fmt.Errorf("cluster state: bootstrap-expect is %d, but must be between 0 and %d",
			o.ExpectedMembers, maxNodes)
	case o.Store == nil || o.Clock == nil || o.Rand == nil || o.Peers == nil:
		return errors.New("cluster state: a required dependency is missing from the options")
	}
	return nil
}
