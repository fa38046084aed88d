package replica

import (
	"bytes"
	"context"
	"maps"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/ring"
)

// ServeOffer tells a peer whether to send a state; see peers.Peers.SendState.
func (s *Service) ServeOffer(
	ctx context.Context, from ring.NodeID, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	m := req.GetOffer()
	item, err := s.decodeItemKey(m.GetItem())
	if err != nil {
		return nil, err
	}
	answer := new(peerpb.OfferStateReply)
	reply := &peerpb.PeerReply{Body: &peerpb.PeerReply_Offer{Offer: answer}}
	wait, cancel := context.WithTimeout(ctx, peers.MaxOfferWait)
	defer cancel()
	for {
		other := s.arrivals.expect(item, from, m.GetSize(), time.Now(), s.cluster.FullyHealthy)
		if other == nil {
			break
		}
		select {
		case <-other:
		case <-wait.Done():
			answer.InTransit = true
			return reply, nil
		}
	}
	state, err := s.store.Get(ctx, StorageKey(item))
	if digest := state.Digest(); err != nil || !bytes.Equal(digest[:], m.GetDigest()) {
		return reply, nil // the state also repairs an unreadable item
	}
	defer s.arrivals.end(item)
	// Merging the local copy changes nothing, but applies the checks and the fsync of a delivery.
	_, err = workers.Await(func(done func(struct{}, error)) {
		s.replica.write(ctx, coordinator.WriteRequest{
			Item: item, Group: int(m.GetN()), Policy: metadata.PolicyFromProto(m.GetConflict()),
			State: state.WithoutWatermarks(), Epoch: req.GetEpoch(), Sync: true, FromHint: true,
		}, func(err error) { done(struct{}{}, err) })
	})
	answer.Stored = true
	return reply, err
}

// IsReceiving reports whether an offered item is on its way to this node.
func (p *Replicas) IsReceiving() bool { return p.arrivals.anyExpected(time.Now()) }

const (
	// An item is expected for minArrivalWait, plus the time for its size at minArrivalBytesPerSecond.
	// After that, another node may send it too.
	minArrivalWait           = time.Minute
	minArrivalBytesPerSecond = 32 << 10
	// maxArrivals bounds the expected items. Further items may be sent by several nodes at once.
	maxArrivals = 4096
)

// arrivals records which node was asked to send each offered item. It only saves bandwidth; no
// guarantee depends on it. The zero value is ready to use.
type arrivals struct {
	mu     sync.Mutex
	byItem map[arrivalKey]arrival
}

type arrivalKey struct {
	bucket          uint64
	partition, sort string
}

func arrivalKeyOf(item causal.ItemKey) arrivalKey {
	return arrivalKey{item.Bucket, string(item.Partition), string(item.Sort)}
}

type arrival struct {
	sender  ring.NodeID
	expires time.Time
	ended   chan struct{}
}

// expect records that sender will send an item of the given size, and returns nil. If another healthy
// node is already sending it, expect instead returns a channel that is closed when the item arrives.
// It calls isHealthy with a lock held.
func (a *arrivals) expect(
	item causal.ItemKey, sender ring.NodeID, size uint64, now time.Time, isHealthy func(ring.NodeID) bool,
) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	key := arrivalKeyOf(item)
	if old, ok := a.byItem[key]; ok {
		if old.sender != sender && now.Before(old.expires) && isHealthy(old.sender) {
			return old.ended
		}
		close(old.ended)
		delete(a.byItem, key)
	}
	if len(a.byItem) >= maxArrivals {
		a.deleteExpired(now)
	}
	if a.byItem == nil {
		a.byItem = make(map[arrivalKey]arrival)
	}
	if len(a.byItem) < maxArrivals {
		transfer := time.Duration(min(size, transport.MaxMessageBytes)/minArrivalBytesPerSecond) * time.Second
		a.byItem[key] = arrival{sender: sender, expires: now.Add(minArrivalWait + transfer), ended: make(chan struct{})}
	}
	return nil
}

func (a *arrivals) anyExpected(now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.deleteExpired(now)
	return len(a.byItem) > 0
}

func (a *arrivals) deleteExpired(now time.Time) {
	maps.DeleteFunc(a.byItem, func(_ arrivalKey, old arrival) bool { return !now.Before(old.expires) })
}

// end records that an item is no longer expected.
func (a *arrivals) end(item causal.ItemKey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.byItem) == 0 {
		return
	}
	key := arrivalKeyOf(item)
	if old, ok := a.byItem[key]; ok {
		close(old.ended)
		delete(a.byItem, key)
	}
}
