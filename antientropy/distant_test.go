package antientropy

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// distantPair is a replicaPair with a round trip of one second.
type distantPair struct {
	*replicaPair
	pushErr error
}

func (distantPair) IsDistant(ring.NodeID) bool { return true }

func (p distantPair) Call(
	ctx context.Context, _ ring.NodeID, _ uint64, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	time.Sleep(time.Second)
	return respond(ctx, Responder{Store: p.stores[1], Plan: p.plan, StaleHandler: p}, req)
}

func (p distantPair) Push(ctx context.Context, _ ring.NodeID, items []storage.MergeRequest) []error {
	time.Sleep(time.Second)
	if p.pushErr != nil {
		return []error{p.pushErr}
	}
	return p.stores[1].Merge(ctx, items)
}

// syncDistant repairs items that only one store has, in a background session.
func syncDistant(t *testing.T, items, store int, pushErr error) (*replicaPair, *pb.CompareResponse, error) {
	p := distantPair{newReplicaPair(t), pushErr}
	p.opts.Peer = p
	p.opts.Members = p
	for i := range items {
		p.put(itemKey(bucketA, fmt.Sprint(i), ""), p.newState("v"), store)
	}
	report, err := New(p.opts).Sync(t.Context(), responderID, Scope{Group: 3, Partitions: p.plan.Groups[0].Partitions})
	return p.replicaPair, report, err
}

func TestDistantRepairRoundTrips(t *testing.T) {
	const items = 3000
	for store := range 2 {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			p, report, err := syncDistant(t, items, store, nil)
			trips := int(time.Since(start) / time.Second)
			if err != nil || report.Fetched+report.Pushed != items || trips > items/200 {
				t.Errorf("from store %d: %v in %d round trips, error %v", store, report, trips, err)
			}
			p.requireEqual()
		})
	}
}

// A watermark round must learn of every partition that a worker did not repair.
func TestDistantRepairReportsFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, report, err := syncDistant(t, 300, 0, ErrItemRejected)
		if err != nil || len(report.Doubtful) != 1<<partitionBits {
			t.Errorf("rejected items: %v, error %v", report, err)
		}
		broken := errors.New("broken link")
		if _, _, err := syncDistant(t, 300, 0, broken); !errors.Is(err, broken) {
			t.Errorf("got error %v, want %v", err, broken)
		}
	})
}
