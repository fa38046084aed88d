package main

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/test/bench/others"
)

// node is one of three full replicas. It implements only quorum reads and synced writes, with no
// hints, repair, deadlines or crash recovery.
type node struct {
	db *pebble.DB
	// peers holds the outgoing connections to the other two nodes.
	peers    []*conn
	shards   [256]shard
	seed     maphash.Seed
	nextPeer atomic.Uint64
	commits  chan pendingCommit
	// fail shuts the node down with an error.
	fail context.CancelCauseFunc
}

// shard holds a subset of the items. All items are in memory, which models a warm cache.
type shard struct {
	mu    sync.Mutex
	items map[string]item
}

type item struct {
	version uint64
	value   []byte
}

// pendingCommit is a write that is waiting for its fsync.
type pendingCommit struct {
	batch *pebble.Batch
	done  func(*flushSet)
}

const (
	numNodes = 3
	// maxPendingCommits exceeds the number of writes that can be in flight, so connection readers never
	// block on the commit queue.
	maxPendingCommits = 1 << 16
	// memTableSize matches the default of a Starling node.
	memTableSize = 32 << 20
)

// quietLogger discards Pebble's informational messages.
type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }
func (quietLogger) Fatalf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	os.Exit(1)
}

// runNode serves as node self until ctx is canceled. addrs holds the address of each node.
func runNode(ctx context.Context, self int, addrs []string, dir string) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	n := &node{seed: maphash.MakeSeed(), commits: make(chan pendingCommit, maxPendingCommits), fail: fail}
	for i := range n.shards {
		n.shards[i].items = make(map[string]item)
	}
	options := &pebble.Options{
		FormatMajorVersion: pebble.FormatNewest, MemTableSize: memTableSize, MemTableStopWritesThreshold: 4, Logger: quietLogger{},
	}
	if n.db, err = pebble.Open(dir, options); err != nil {
		return fmt.Errorf("pebble in %s: %w", dir, err)
	}
	defer func() { err = errors.Join(err, n.db.Close()) }()
	listener, err := net.Listen("tcp", addrs[self])
	if err != nil {
		return err
	}
	var committing, serving sync.WaitGroup
	committing.Go(n.commitLoop)
	defer committing.Wait()
	defer close(n.commits)
	defer serving.Wait()
	serve := func(c *conn) {
		defer context.AfterFunc(ctx, func() { _ = c.Close() })()
		c.serve(n.handle)
	}
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	for i, addr := range addrs {
		if i == self {
			continue
		}
		c, err := dial(ctx, addr)
		if err != nil {
			return errors.Join(err, listener.Close())
		}
		n.peers = append(n.peers, c)
		serving.Go(func() { serve(c) })
	}
	for {
		c, err := listener.Accept()
		if err != nil {
			fail(err)
			if err = context.Cause(ctx); errors.Is(err, context.Canceled) {
				err = nil
			}
			return err
		}
		serving.Go(func() { serve(newConn(c)) })
	}
}

// dial connects to a node that may not have started yet.
func dial(ctx context.Context, addr string) (c *conn, err error) {
	err = others.RetryUntilReady(ctx, func(ctx context.Context) error {
		stream, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		c = newConn(stream)
		return err
	})
	return c, err
}

// handle serves a request from a client or a peer.
func (n *node) handle(t *flushSet, c *conn, f frame) {
	id := f.id
	switch f.kind {
	case kindGet:
		n.get(t, c, f)
	case kindPut:
		n.put(t, c, f)
	case kindReplicaRead:
		own := n.readLocal(f.key)
		c.send(t, frame{kind: kindReply, id: id, version: own.version, value: own.value})
	case kindReplicaVersion:
		c.send(t, frame{kind: kindReply, id: id, version: n.readLocal(f.key).version, key: f.key})
	case kindReplicaWrite:
		n.writeLocal(f, func(t *flushSet) { c.send(t, frame{kind: kindReply, id: id}) })
	}
}

// get replies with the newer of two replicas. It fetches the peer's value only if that is newer.
func (n *node) get(t *flushSet, c *conn, f frame) {
	id, own, peer := f.id, n.readLocal(f.key), n.peers[n.nextPeer.Add(1)%uint64(len(n.peers))]
	peer.request(t, frame{kind: kindReplicaVersion, key: f.key}, func(t *flushSet, other frame) {
		if other.version <= own.version {
			c.send(t, frame{kind: kindReply, id: id, version: own.version, value: own.value})
			return
		}
		peer.request(t, frame{kind: kindReplicaRead, key: other.key}, func(t *flushSet, newer frame) {
			c.send(t, frame{kind: kindReply, id: id, version: newer.version, value: newer.value})
		})
	})
}

// put replies once two of the three nodes have synced the write.
func (n *node) put(t *flushSet, c *conn, f frame) {
	id := f.id
	f.kind, f.version = kindReplicaWrite, uint64(time.Now().UnixNano())
	var stored atomic.Int32
	done := func(t *flushSet) {
		if stored.Add(1) == 2 {
			c.send(t, frame{kind: kindReply, id: id, version: f.version})
		}
	}
	for _, peer := range n.peers {
		peer.request(t, f, func(t *flushSet, _ frame) { done(t) })
	}
	n.writeLocal(f, done)
}

func (n *node) shard(key []byte) *shard {
	return &n.shards[maphash.Bytes(n.seed, key)%uint64(len(n.shards))]
}

func (n *node) readLocal(key []byte) item {
	s := n.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.items[string(key)]
}

// writeLocal writes an item unless a newer version exists, and calls done once the write is durable.
func (n *node) writeLocal(f frame, done func(*flushSet)) {
	s := n.shard(f.key)
	s.mu.Lock()
	if s.items[string(f.key)].version < f.version {
		s.items[string(f.key)] = item{f.version, append([]byte(nil), f.value...)}
	}
	s.mu.Unlock()
	b := n.db.NewBatch()
	op := b.SetDeferred(len(f.key), len(f.value))
	copy(op.Key, f.key)
	copy(op.Value, f.value)
	if err := errors.Join(op.Finish(), n.db.ApplyNoSyncWait(b, pebble.Sync)); err != nil {
		n.fail(err)
		return
	}
	n.commits <- pendingCommit{b, done}
}

// commitLoop acknowledges writes in WAL order as they become durable.
func (n *node) commitLoop() {
	t := new(flushSet)
	for c := range n.commits {
		if err := errors.Join(c.batch.SyncWait(), c.batch.Close()); err != nil {
			n.fail(err)
			continue
		}
		c.done(t)
		if len(n.commits) == 0 {
			t.flush()
		}
	}
}
