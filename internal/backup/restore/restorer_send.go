package restore

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

const (
	// restoreWindowBytes is divided among the members. It bounds both the batches in flight from one
	// reader to all owners, and those from all readers to one owner.
	restoreWindowBytes = 32 << 20
	// maxBatchesInFlight is the number of unacknowledged batches from one reader to one owner.
	maxBatchesInFlight = 2
	// restoreSendTimeout is how long an owner may take to store one batch, and how long a batch is
	// retried after its first failure. The time on the network is not limited.
	restoreSendTimeout = time.Minute
)

// shareStream sends one owner its items from this node's share. A failure only breaks the stream, so
// that the other owners still get their items.
type shareStream struct {
	restorer *Restorer
	snap     *metadata.Snapshot
	bucket   *metadata.Bucket
	owner    ring.NodeID
	// process is the owner's process that must acknowledge every batch. A later process may have
	// another disk.
	process       uint64
	maxBatchBytes int

	keys, states [][]byte // the current batch
	batchBytes   int
	senders      errgroup.Group
	broken       atomic.Bool // a batch was not acknowledged
}

// openStreams returns a stream to each of the peers that responds and wants this node's share.
func (rs *Restorer) openStreams(
	ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket, peers []ring.NodeID,
) (streams []*shareStream) {
	maxBatchBytes := min(maxMergeBytes, restoreWindowBytes/maxBatchesInFlight/len(snap.Members()))
	var opening sync.WaitGroup
	for _, id := range peers {
		s := &shareStream{restorer: rs, snap: snap, bucket: b, owner: id, maxBatchBytes: maxBatchBytes}
		s.senders.SetLimit(maxBatchesInFlight)
		streams = append(streams, s)
		opening.Go(func() { s.process = s.send(ctx, &peerpb.RestoreItems{}).GetProcess() })
	}
	opening.Wait()
	return slices.DeleteFunc(streams, func(s *shareStream) bool { return s.broken.Load() })
}

// add appends an item to the current batch, and sends the batch if it is full. It retains key.
func (s *shareStream) add(ctx context.Context, key []byte, state causal.State) {
	if s.broken.Load() {
		return
	}
	encoded := causal.AppendState(nil, state)
	s.keys = append(s.keys, key)
	s.states = append(s.states, encoded)
	s.batchBytes += len(key) + len(encoded)
	if s.batchBytes >= s.maxBatchBytes || len(s.keys) >= maxMergeItems {
		s.flush(ctx)
	}
}

// flush starts sending the current batch. It blocks while too many batches are in flight.
func (s *shareStream) flush(ctx context.Context) {
	if len(s.keys) == 0 {
		return
	}
	batch := &peerpb.RestoreItems{Keys: s.keys, States: s.states}
	s.keys, s.states, s.batchBytes = nil, nil, 0
	s.senders.Go(func() error {
		s.send(ctx, batch)
		return nil
	})
}

// wait returns when no batch is in flight.
func (s *shareStream) wait() {
	_ = s.senders.Wait() // failures are recorded in s.broken
}

// finish sends the remaining items. If the owner has acknowledged every batch, finish then tells it
// that the share is complete, apart from the given missing parts of the archive.
func (s *shareStream) finish(ctx context.Context, missing []string) {
	s.flush(ctx)
	s.wait()
	s.send(ctx, &peerpb.RestoreItems{Last: true, Missing: missing})
}

// send delivers a request, or breaks the stream. It does nothing if the stream is already broken.
func (s *shareStream) send(ctx context.Context, m *peerpb.RestoreItems) *peerpb.RestoreItemsReply {
	if s.broken.Load() {
		return nil
	}
	m.BucketId = s.bucket.ID
	m.BegunHlc = s.bucket.Restore.GetBegunHlc()
	m.Epoch = s.snap.Epoch.Number
	m.Process = s.process
	reply := s.callWithRetries(ctx, m)
	if !reply.GetAccepted() {
		s.broken.Store(true)
	}
	return reply
}

// callWithRetries returns the owner's reply, or nil if the owner fails or the restore is aborted.
func (s *shareStream) callWithRetries(ctx context.Context, m *peerpb.RestoreItems) *peerpb.RestoreItemsReply {
	rs := s.restorer
	var firstFailure time.Time
	for pause := activeRestorePollInterval; ; pause = min(2*pause, 2*restorePollInterval) {
		if !rs.mayBeAlive(s.owner) || rs.checkRunning(s.snap, s.bucket) != nil {
			return nil
		}
		req := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_RestoreItems{RestoreItems: m}}
		reply, err := rs.opts.Peers.CallBackground(ctx, s.owner, req, restoreSendTimeout)
		if err == nil {
			return reply.GetRestoreItems()
		}
		if firstFailure.IsZero() {
			firstFailure = time.Now()
		}
		timedOut := errors.Is(err, context.DeadlineExceeded) || time.Since(firstFailure) >= restoreSendTimeout
		if !timedOut && workers.Sleep(ctx, pause) {
			continue
		}
		if ctx.Err() == nil {
			rs.opts.Log.Warn("failed to send restored items; their owner will read the archive instead",
				"bucket", s.bucket.Name, "owner", rs.opts.Members.Name(s.owner), "error", err)
		}
		return nil
	}
}
