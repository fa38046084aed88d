package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// Names of the records that this package keeps in the Store.
const (
	DocumentMetaKey           = "cluster/document"          // the cluster metadata
	reservationsMetaKey       = "cluster/bucket-claims"     // bucket names reserved for pending creations
	orphanBucketsMetaKey      = "cluster/forgotten-buckets" // purged buckets that still have local data
	bootstrapVoteMetaKey      = "founding/vote"             // this node's vote on creating the cluster
	bootstrapProposalMetaKey  = "founding/proposal"         // this node's proposal for a new cluster
	abandonedProposalsMetaKey = "founding/abandoned"        // IDs of its abandoned bootstrap proposals
)

// Manager owns a node's copy of the cluster metadata. It is safe for concurrent use.
type Manager struct {
	opts Options
	log  *slog.Logger

	// current is the latest persisted version of the cluster metadata.
	current      atomic.Pointer[publishedState]
	bootstrapped chan struct{} // closed once this node belongs to a cluster
	// observed is the metadata that this node has seen without adopting it, or nil; see SpareFor.
	observed atomic.Pointer[publishedState]

	// stateLock serializes changes to persisted state and is held across the fsync. It is a channel
	// rather than a mutex so that waiting can be canceled through a context.
	stateLock     chan struct{}
	self          NodeAttributes // guarded by stateLock
	bootstrapVote *peerpb.Vote   // this node's bootstrap vote, or nil; guarded by stateLock
	// orphanBucketIDs lists dropped buckets that were purged from the metadata but still have data
	// on this node. It is copy-on-write and guarded by stateLock.
	orphanBucketIDs []uint64

	bootstrap *bootstrapper
	catalog   *Catalog

	// subscribers holds the callbacks registered with OnChange.
	subscribers struct {
		sync.Mutex
		list []func()
	}
}

// publishedState pairs a persisted version of the cluster metadata with its Snapshot, so that one
// atomic load returns both.
type publishedState struct {
	doc  *Document
	snap *Snapshot
}

// New returns a Manager with the state loaded from the store. It returns ErrMalformed for invalid
// metadata, a *ConflictError if the data directory belongs to a different cluster, or a store
// error.
func New(o Options) (*Manager, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	m := &Manager{
		opts: o, log: o.Logger,
		bootstrapped: make(chan struct{}),
		stateLock:    make(chan struct{}, 1),
		self:         NodeAttributes{ID: o.ID},
	}
	m.bootstrap, m.catalog = &bootstrapper{meta: m}, newCatalog(m)
	if err := m.load(); err != nil {
		m.Close()
		return nil, fmt.Errorf("failed to read cluster metadata: %w", err)
	}
	return m, nil
}

// load reads the Manager's persisted records from the store and publishes the first Snapshot.
func (m *Manager) load() error {
	doc, err := emptyDocument(m.opts.Cluster)
	if err != nil {
		return err
	}
	if m.bootstrapVote, err = loadMessage[peerpb.Vote](m.opts.Store, bootstrapVoteMetaKey); err != nil {
		return err
	}
	if err := m.bootstrap.load(m.opts.Store); err != nil {
		return err
	}
	raw, err := m.opts.Store.Meta(DocumentMetaKey)
	if err != nil {
		return err
	}
	if raw != nil {
		stored, err := DecodeDocument(raw)
		if err != nil {
			return err
		}
		if stored, err = m.withConfiguredName(stored); err != nil {
			return err
		}
		if doc, err = Merge(doc, stored); err != nil {
			return err
		}
	}
	if err := errors.Join(m.checkClusterID(doc), m.checkFeatureLevel(doc)); err != nil {
		return err
	}
	if doc.Bootstrapped() {
		// The process may have crashed after persisting the metadata but before binding the data
		// directory to the cluster.
		if err := m.opts.Store.BindToCluster([16]byte(doc.wire.GetClusterId()), m.opts.Cluster); err != nil {
			return err
		}
	}
	if err := errors.Join(m.catalog.loadReservations(), m.loadOrphanBucketIDs()); err != nil {
		return err
	}
	m.publish(doc)
	return nil
}

// withConfiguredName returns the stored metadata under the configured cluster name. The name may
// change until the node joins a cluster or promises to form one.
func (m *Manager) withConfiguredName(stored *Document) (*Document, error) {
	name := stored.wire.GetName()
	if name == m.opts.Cluster {
		return stored, nil
	}
	if stored.Bootstrapped() || m.bootstrapVote != nil || m.bootstrap.hasActiveProposal() {
		return nil, fmt.Errorf("%w: the data directory belongs to cluster %q, not %q; "+
			"use a different directory (--dir) or the matching cluster name (--cluster)", ErrConflict, name, m.opts.Cluster)
	}
	renamed, err := stored.withChange(func(w *peerpb.ClusterDocument) { w.Name = m.opts.Cluster })
	if err != nil {
		return nil, err
	}
	// A vote is saved separately, so the name must be durable before the node casts one.
	return renamed, m.opts.Store.SetMeta(DocumentMetaKey, renamed.Bytes())
}

// checkClusterID returns a *ConflictError if doc and the data directory belong to different
// clusters.
func (m *Manager) checkClusterID(doc *Document) error {
	if id := doc.wire.GetClusterId(); m.opts.ClusterID != ([16]byte{}) && len(id) > 0 &&
		!bytes.Equal(id, m.opts.ClusterID[:]) {
		return &ConflictError{"cluster id", fmt.Sprintf("%x", m.opts.ClusterID), fmt.Sprintf("%x", id)}
	}
	return nil
}

// loadMessage reads a protobuf message from the store. It returns nil if the record is missing or
// empty.
func loadMessage[T any, P interface {
	*T
	proto.Message
}](s Store, name string) (P, error) {
	raw, err := s.Meta(name)
	if err != nil || len(raw) == 0 {
		return nil, err
	}
	out := P(new(T))
	if err := proto.Unmarshal(raw, out); err != nil {
		return nil, fmt.Errorf("invalid metadata record %q: %w", name, err)
	}
	return out, nil
}

// Snapshot returns the current metadata. It costs one atomic load.
func (m *Manager) Snapshot() *Snapshot { return m.current.Load().snap }

// Epoch returns the current ring epoch, or nil if the node has not joined a cluster.
func (m *Manager) Epoch() *ring.Epoch { return m.Snapshot().Epoch }

// Catalog returns the bucket catalog, which creates, alters and drops buckets.
func (m *Manager) Catalog() *Catalog { return m.catalog }

// EncodedDocument returns the encoded cluster metadata, for sending to peers. The caller must not
// modify it.
func (m *Manager) EncodedDocument() []byte { return m.current.Load().doc.Bytes() }

// Fingerprint returns a hash of the current cluster metadata. Nodes with equal metadata have equal
// fingerprints.
func (m *Manager) Fingerprint() uint64 { return m.current.Load().doc.Fingerprint() }

// Bootstrapped returns a channel that is closed once this node belongs to a cluster.
func (m *Manager) Bootstrapped() <-chan struct{} { return m.bootstrapped }

// BootstrapStatus returns a human-readable description of what bootstrap is waiting for, or "" once
// the node belongs to a cluster.
func (m *Manager) BootstrapStatus() string {
	if s := m.bootstrap.status.Load(); s != nil && !m.Snapshot().Bootstrapped() {
		return *s
	}
	return ""
}

// OnChange registers a callback that runs after each change of the cluster metadata. The callback
// runs on the goroutine that made the change, after stateLock is released. It must not block, and
// several calls may run concurrently. If it loads a Snapshot, that snapshot may already include
// later changes.
func (m *Manager) OnChange(f func()) {
	m.subscribers.Lock()
	defer m.subscribers.Unlock()
	m.subscribers.list = append(m.subscribers.list, f)
}

// Close cancels background RPCs and waits for them. Bootstrap and all bucket operations must
// already have returned or had their contexts canceled.
func (m *Manager) Close() { m.catalog.close() }
