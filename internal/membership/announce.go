package membership

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
)

// ScheduleMetaUpdate asks a background goroutine to fetch this node's metadata from
// LocalNode.GossipMeta and broadcast it. It never blocks and may be called from any goroutine.
func (m *Membership) ScheduleMetaUpdate() {
	workers.Notify(m.metaUpdateCh) // coalesces with a pending update
}

// AnnounceReadyDirectly makes this node sync its state with every live peer, once its gossip
// metadata says that it is ready. A broadcast reaches each peer only with high probability, and a
// peer that misses it would wait for up to pushPullInterval. The call does not block.
func (m *Membership) AnnounceReadyDirectly() {
	m.readyAnnouncePending.Store(true)
	m.TriggerRejoin()
}

// publishedReady reports whether memberlist is gossiping that this node is ready.
func (m *Membership) publishedReady() bool {
	published := m.publishedMeta.Load()
	if published == nil {
		return false
	}
	var meta peerpb.GossipMeta
	err := proto.Unmarshal(*published, &meta)
	return err == nil && meta.GetReady()
}

// encodeMeta encodes this node's gossip metadata for memberlist, with the Leaving flag if leaving
// is true. If the result is too large, the previous metadata stays in effect.
func (m *Membership) encodeMeta(leaving bool) error {
	meta, err := fitMetaToSizeLimit(m.opts.ID, m.opts.Local.GossipMeta())
	if err != nil {
		return err
	}
	if leaving {
		meta = proto.CloneOf(meta)
		meta.Leaving = true
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(meta)
	if err != nil {
		return fmt.Errorf("failed to encode gossip metadata: %w", err)
	}
	m.meta.Store(&b)
	return nil
}

type leaveRequest struct {
	timeout time.Duration
	done    chan error
}

// Leave announces a graceful departure and blocks until the announcement has been sent to a peer or
// ctx is done. Gossip continues until Close.
func (m *Membership) Leave(ctx context.Context) error {
	timeout := streamTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, max(deadline.Sub(m.opts.Now()), time.Millisecond))
	}
	r := leaveRequest{timeout: timeout, done: make(chan error, 1)}
	select {
	case m.leaveCh <- r:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-r.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// announceLoop is the only goroutine that broadcasts this node's state. memberlist supports neither
// concurrent updates nor updates after Leave.
func (m *Membership) announceLoop(ctx context.Context) {
	defer close(m.announcerDone)
	left := false
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-m.leaveCh:
			var err error
			if !left {
				left, err = true, m.broadcastLeave(ctx, r.timeout)
			}
			r.done <- err
		case <-m.metaUpdateCh:
			if left {
				continue
			}
			if err := m.encodeMeta(false); err != nil {
				m.opts.Logger.Error("failed to publish this node's metadata through gossip", "error", err)
				continue
			}
			if !m.publishMeta() {
				m.ScheduleMetaUpdate()
			}
		}
	}
}

// publishMeta passes the encoded metadata to memberlist and reports whether the update took effect.
// If not, the caller must retry, or memberlist keeps gossiping the old metadata.
//
// An update can be lost to a race in memberlist. UpdateNode allocates an incarnation number (the
// version of this node's state) before it takes its lock. In between, this node may refute a peer's
// suspicion that it has failed. The refutation gets a higher number, so memberlist silently drops
// the update as stale.
func (m *Membership) publishMeta() (accepted bool) {
	// UpdateNode blocks until the broadcast is sent, so changes made in the meantime are combined
	// into one update. If memberlist drops the update, the call blocks for the full timeout.
	if err := m.list.UpdateNode(3 * gossipInterval); err != nil {
		m.opts.Logger.Debug("gossip: the update of this node's metadata has not reached other nodes yet", "error", err)
	}
	published := m.publishedMeta.Load()
	return published != nil && bytes.Equal(*published, *m.meta.Load())
}

// broadcastLeave gossips the Leaving flag and then calls memberlist's Leave. Peers need the flag
// because memberlist notifies them of a departure and of a failure in the same way. The leave
// message supersedes the metadata update that carries the flag, so the update gets a head start of
// a few gossip rounds. A peer that misses the update anyway marks this node Dead, which is
// harmless.
func (m *Membership) broadcastLeave(ctx context.Context, timeout time.Duration) error {
	start := m.opts.Now()
	if err := m.encodeMeta(true); err != nil {
		return err
	}
	if err := m.list.UpdateNode(timeout / 2); err != nil {
		m.opts.Logger.Debug("gossip: the announcement that this node is leaving has not reached other nodes yet",
			"error", err)
	}
	if len(m.aliveAddrs()) > 0 {
		workers.Sleep(ctx, min(timeout/4, 3*gossipInterval))
	}
	remaining := max(timeout-m.opts.Now().Sub(start), time.Millisecond) // 0 would mean no timeout
	if err := m.list.Leave(remaining); err != nil {
		return fmt.Errorf("failed to leave gossip: %w", err)
	}
	return nil
}
