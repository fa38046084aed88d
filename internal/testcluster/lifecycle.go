package testcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Start starts a node that is down, and fails the test if it can't.
func (c *Cluster) Start(i int) {
	c.t.Helper()
	if err := c.TryStart(i); err != nil {
		c.t.Fatalf("failed to start %s: %v", c.Name(i), err)
	}
}

// TryStart starts a node that is down.
func (c *Cluster) TryStart(i int) error {
	m := c.members[i]
	d := newDialer(c.sockets, i)
	o := node.Options{
		OpenArchive: c.archiveOpener(d),
		Config:      m.cfg, Logger: m.log.logger(m.cfg.Name), ManualMoves: c.opts.ManualRebalance,
		MemoryLimit: c.opts.MemoryLimit,
		Console:     c.opts.Console,
		API:         c.opts.API,
		Now:         func() time.Time { return time.Now().Add(time.Duration(m.clockOffsetNanos.Load())) },
		Listen:      func(_, addr string) (net.Listener, error) { return c.sockets.listen(i, addr) },
		Dial:        d.dial,
	}
	o.EarlierVersion = c.opts.EarlierVersions[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.node != nil {
		return errors.New("the node is already running")
	}
	if m.disk != nil {
		o.FS = errorfs.Wrap(m.disk.Mount(m.fs), errorfs.Any(&m.readErrors, &m.stalls))
	} else if m.fs != nil {
		o.FS = errorfs.Wrap(m.fs, errorfs.Any(&m.readErrors, &m.stalls))
	}
	if !c.opts.RealGossip {
		transport, err := c.network.ListenGossip(m.cfg.GossipAddr)
		if err != nil {
			return err
		}
		o.GossipTransport = transport
	}
	var started *node.Node
	var err error
	c.withLabel(func() { started, err = node.Start(context.Background(), o) })
	if err != nil {
		if o.GossipTransport != nil {
			err = errors.Join(err, o.GossipTransport.Shutdown())
		}
		return err
	}
	m.node, m.id, m.dialer = started, started.ID(), d
	return nil
}

// Stop shuts a node down gracefully. It is a no-op if the node is down.
func (c *Cluster) Stop(i int) { c.shutdown(i, time.Now().Add(c.members[i].cfg.DrainTimeout)) }

// shutdown stops a node by the given deadline. It is a no-op if the node is down.
func (c *Cluster) shutdown(i int, until time.Time) {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.node != nil {
		m.shutdown(until)
	}
}

// expiredDeadline makes a node shut down without notifying peers or draining requests. It is in the
// past on every node's clock.
var expiredDeadline = time.Unix(0, 0)

// shutdown closes the node. The caller must hold m.mu.
func (m *member) shutdown(until time.Time) {
	ctx, cancel := context.WithDeadline(context.Background(), until)
	defer cancel()
	_ = m.node.Close(ctx) // any error is already in the node's log
	m.node = nil
}

// Crash simulates a power failure: peers are not notified, and a random part of the unsynced data
// is lost. It is a no-op if the node is down.
func (c *Cluster) Crash(i int) {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.node == nil {
		return
	}
	if !c.opts.RealGossip {
		c.network.DisconnectHost(m.cfg.GossipAddr)
	}
	c.sockets.simulateCrash(i)
	m.dialer.simulateCrash()
	c.mu.Lock()
	cfg := vfs.CrashCloneCfg{UnsyncedDataPercent: c.rng.IntN(101), RNG: c.rng}
	after := m.fs.CrashClone(cfg)
	c.mu.Unlock()
	m.shutdown(expiredDeadline) // remaining goroutines write to the discarded file system
	m.fs = after
}

// Wipe replaces the disk of a node that is down by an empty one.
func (c *Cluster) Wipe(i int) {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	if c.opts.RealDisk {
		m.cfg.Dir = c.t.TempDir()
		return
	}
	m.fs = vfs.NewCrashableMem()
}

// SnapshotDisk snapshots the disk of a stopped node. The returned function rolls the disk back to
// the snapshot, and must also be called while the node is stopped.
func (c *Cluster) SnapshotDisk(i int) (rollBack func()) {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	c.mu.Lock()
	image := m.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: c.rng})
	c.mu.Unlock()
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.fs = image
	}
}

// Storage opens the data directory of a node that is down. Close it before the node starts again.
func (c *Cluster) Storage(i int) *storage.Store {
	c.t.Helper()
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	o := storage.Options{Dir: m.cfg.Dir}
	if m.fs != nil {
		o.FS = m.fs
	}
	s, err := storage.Open(o)
	if err != nil {
		c.t.Fatalf("failed to open the storage of %s: %v", c.Name(i), err)
	}
	return s
}

// RewriteMetadata restarts node i with a change to its stored cluster metadata. This creates the states that
// only an earlier release writes. The cluster must have no other node, whose copy could undo the change.
func (c *Cluster) RewriteMetadata(i int, change func(*peerpb.ClusterDocument)) {
	c.t.Helper()
	c.Stop(i)
	s, doc := c.Storage(i), new(peerpb.ClusterDocument)
	stored, readErr := s.Meta(metadata.DocumentMetaKey)
	if err := errors.Join(readErr, proto.Unmarshal(stored, doc)); err != nil {
		c.t.Fatalf("failed to read the metadata of %s: %v", c.Name(i), errors.Join(err, s.Close()))
	}
	change(doc)
	changed, encodeErr := proto.Marshal(doc)
	if err := errors.Join(encodeErr, s.SetMeta(metadata.DocumentMetaKey, changed), s.Close()); err != nil {
		c.t.Fatalf("failed to rewrite the metadata of %s: %v", c.Name(i), err)
	}
	c.Start(i)
	c.WaitReady()
}

// Node returns node i, or nil if it is not running.
func (c *Cluster) Node(i int) *node.Node {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.node
}

// ID returns the node ID that node i had when it was last started.
func (c *Cluster) ID(i int) ring.NodeID {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.id
}

// Name returns the name of node i: "n1" for index 0, and so on.
func (c *Cluster) Name(i int) string { return fmt.Sprintf("n%d", i+1) }

// Index returns the index of the named node, or -1 if there is none.
func (c *Cluster) Index(name string) int {
	for i := range c.members {
		if c.Name(i) == name {
			return i
		}
	}
	return -1
}

// Size returns the number of nodes, including stopped ones.
func (c *Cluster) Size() int { return len(c.members) }
