package replica

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Limits on the writes that this node buffers in order to pass them on to other owners in its
// datacenter (see relayBuffer).
const (
	maxBufferedRelays = 4096
	maxRelayBytes     = 64 << 20
	// relayTimeout is how long a write stays buffered, and how long a relay request waits for it.
	// The coordinator falls back to sending the write directly well before then.
	relayTimeout = 3 * time.Second
)

// relayBuffer holds writes that this node relays to other owners in its datacenter. The coordinator
// sends the state once, plus one relay request per owner that identifies the state by its digest.
// These messages may arrive in any order. Relaying is best effort: if it fails, the coordinator
// sends the write to the owner directly.
type relayBuffer struct {
	mu            sync.Mutex
	entries       map[causal.Digest]*bufferedWrite // keyed by the digest of the written state
	evictionQueue []relayQueueEntry                // oldest first; may include entries that were already removed
	bufferedBytes int
}

// bufferedWrite is a buffered write, or a placeholder for one that a relay request is waiting for.
type bufferedWrite struct {
	arrived          chan struct{} // closed once request is set
	request          *pb.PeerRequest
	remainingTargets int // number of owners to which the write has yet to be relayed
}

// relayQueueEntry records when a buffered write was added, so that it can expire after
// relayTimeout.
type relayQueueEntry struct {
	digest    causal.Digest
	entry     *bufferedWrite
	createdAt time.Time
}

func newRelayBuffer() *relayBuffer {
	return &relayBuffer{entries: make(map[causal.Digest]*bufferedWrite)}
}

// getOrCreateLocked evicts expired entries and returns the entry for d, creating a placeholder if
// needed. It returns nil if the buffer is full. r.mu must be held.
func (r *relayBuffer) getOrCreateLocked(d causal.Digest) *bufferedWrite {
	for len(r.evictionQueue) > 0 &&
		(r.entries[r.evictionQueue[0].digest] != r.evictionQueue[0].entry ||
			time.Since(r.evictionQueue[0].createdAt) > relayTimeout) {
		r.removeLocked(r.evictionQueue[0].digest, r.evictionQueue[0].entry)
		r.evictionQueue = r.evictionQueue[1:]
	}
	w := r.entries[d]
	if w == nil && len(r.evictionQueue) < maxBufferedRelays {
		w = &bufferedWrite{arrived: make(chan struct{})}
		r.entries[d] = w
		r.evictionQueue = append(r.evictionQueue, relayQueueEntry{d, w, time.Now()})
	}
	return w
}

func (r *relayBuffer) removeLocked(d causal.Digest, w *bufferedWrite) {
	if r.entries[d] == w {
		delete(r.entries, d)
		r.bufferedBytes -= len(w.request.GetWrite().GetState())
	}
}

// tryAdd buffers a write for relaying to numTargets owners. It does nothing if the buffer is full.
func (r *relayBuffer) tryAdd(d causal.Digest, request *pb.PeerRequest, numTargets int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	size := len(request.GetWrite().GetState())
	w := r.getOrCreateLocked(d)
	if w == nil || r.bufferedBytes+size > maxRelayBytes {
		return
	}
	w.remainingTargets += numTargets
	if w.request == nil {
		w.request = request
		r.bufferedBytes += size
		close(w.arrived)
	}
}

// take waits for the write with digest d and returns it. The write is removed once it has been
// taken for every target.
func (r *relayBuffer) take(ctx context.Context, d causal.Digest) (*pb.PeerRequest, error) {
	r.mu.Lock()
	w := r.getOrCreateLocked(d)
	r.mu.Unlock()
	if w == nil {
		return nil, rpcerr.NotReady("this node is already forwarding too many writes")
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	select {
	case <-w.arrived:
	case <-ctx.Done():
		return nil, rpcerr.NotReady("cannot relay the write: timed out waiting for its data to arrive")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.remainingTargets--; w.remainingTargets == 0 {
		r.removeLocked(d, w)
	}
	return w.request, nil
}

// ServeRelay sends a buffered write to the owner named in req. It returns when that owner has
// acknowledged the write at the requested durability.
func (s *Service) ServeRelay(ctx context.Context, _ ring.NodeID, req *pb.PeerRequest) (*pb.PeerReply, error) {
	m := req.GetRelay()
	var digest causal.Digest
	var to ring.NodeID
	if copy(digest[:], m.GetDigest()) != len(digest) || copy(to[:], m.GetTo()) != len(to) {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"got a %d-byte digest and a %d-byte node id, but expected %d and %d bytes, respectively",
			len(m.GetDigest()), len(m.GetTo()), len(digest), len(to))
	}
	request, err := s.relays.take(ctx, digest)
	if err != nil {
		return nil, err
	}
	w := request.GetWrite() // shared with other relay requests; do not modify
	write := &pb.WriteState{
		Item: w.GetItem(), State: w.GetState(), Conflict: w.GetConflict(),
		Durability: w.GetDurability(), N: w.GetN(), Fresh: w.GetFresh(), Predecessor: w.GetPredecessor(),
	}
	reply, err := s.peers.Call(ctx, to, &pb.PeerRequest{
		Epoch: request.GetEpoch(), Background: request.GetBackground(), Body: &pb.PeerRequest_Write{Write: write},
	})
	if err == nil && decodeMissingMarks(reply) != nil {
		err = rpcerr.NotReady("the write must be sent directly, because the replica has seen a concurrent retry")
	}
	return &pb.PeerReply{Body: &pb.PeerReply_Relay{Relay: &pb.RelayStateReply{}}}, err
}
