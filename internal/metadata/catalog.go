package metadata

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/internal/peerpb"
)

// Catalog creates, alters, restores and drops buckets. Unlike other changes to the metadata, which
// spread through gossip, a bucket change succeeds only once a majority of members have persisted it.
// Buckets are read through a Snapshot. A Catalog is safe for concurrent use.
type Catalog struct {
	meta *Manager

	// opLock is held for a whole create, alter or drop, and is acquired before meta.stateLock.
	opLock chan struct{}
	// reservations records this node's votes on bucket creations. It maps a bucket name to the
	// proposed entry that the node voted for (see reservation.go). It is guarded by meta.stateLock.
	reservations map[string]*peerpb.BucketEntry
	// blockedUntilEpoch keeps bucket creation from racing with a ring change. It is set when this
	// node is about to accept a ring epoch in Paxos (see BlockBucketChanges). Until the node has
	// installed an epoch with that number, it does not vote to create buckets. It is written under
	// meta.stateLock.
	blockedUntilEpoch atomic.Uint64

	// peerCalls tracks RPCs to peers. An RPC can continue for up to callTimeout after its bucket
	// operation has returned. Catalog.close cancels the RPCs through baseCtx and waits for them.
	peerCalls   sync.WaitGroup
	baseCtx     context.Context
	cancelCalls context.CancelFunc
	closeOnce   sync.Once
}

func newCatalog(m *Manager) *Catalog {
	c := &Catalog{meta: m, opLock: make(chan struct{}, 1)}
	c.baseCtx, c.cancelCalls = context.WithCancel(context.Background())
	return c
}

func (c *Catalog) close() {
	c.closeOnce.Do(func() {
		c.cancelCalls()
		c.peerCalls.Wait()
	})
}
