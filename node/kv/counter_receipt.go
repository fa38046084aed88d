package kv

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"sync"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// A retry with a receipt never creates a tally. It finds one that the writer has sent and that includes
// the increment, and sends it again, which cannot count anything twice.
//
// Invariant: if a caller holds a receipt for a tally, every later tally of the same writer includes
// that caller's increment.

// receiptKey is the metadata key of the receipt in an error.
const receiptKey = "receipt"

// maxUnconfirmedTallies limits the tallies with an unknown outcome that a node remembers.
const maxUnconfirmedTallies = 1 << 14

// receiptIssuer issues the receipts for the increments that share a write. A caller whose deadline
// passes needs its receipt while the write is still in flight.
type receiptIssuer struct {
	mu        sync.Mutex
	tally     causal.Tally // zero before the write is sent, and after it is rejected
	numIssued int
}

func (r *receiptIssuer) setTally(t causal.Tally) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tally = t
}

func (r *receiptIssuer) issue() causal.Receipt {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.numIssued++
	return causal.NewReceipt(r.tally, uint16(r.numIssued))
}

// reject records that the write was rejected, and reports whether a caller already has a receipt.
func (r *receiptIssuer) reject() (issued bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tally = causal.Tally{}
	return r.numIssued > 0
}

// withReceipt returns a copy of err that carries the receipt.
func withReceipt(err error, receipt causal.Receipt) error {
	f := *rpcerr.From(err)
	metadata := map[string]string{}
	maps.Copy(metadata, f.Metadata)
	metadata[receiptKey] = receipt.String()
	f.Metadata = metadata
	return &f
}

// unconfirmedTallies holds this node's latest tallies with an unknown outcome, which may have reached
// no replica. The zero value is ready to use.
type unconfirmedTallies struct {
	mu sync.Mutex
	// When recent is half of the limit, it replaces older.
	recent, older map[unconfirmedKey]causal.Tally
}

// unconfirmedKey is a digest of a counter and a receipt.
type unconfirmedKey [sha256.Size]byte

func unconfirmedKeyOf(w *write, r causal.Receipt) unconfirmedKey {
	return sha256.Sum256(fmt.Appendf(nil, "%d %x %x %s", w.bucket.ID, w.Item.Partition, w.Item.Sort, r.WithoutIndex()))
}

func (u *unconfirmedTallies) add(w *write, t causal.Tally) {
	key := unconfirmedKeyOf(w, causal.NewReceipt(t, 0))
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.recent == nil || len(u.recent) == maxUnconfirmedTallies/2 {
		u.older = u.recent
		u.recent = make(map[unconfirmedKey]causal.Tally)
	}
	u.recent[key] = t
}

func (u *unconfirmedTallies) find(w *write, r causal.Receipt) (_ causal.Tally, found bool) {
	key := unconfirmedKeyOf(w, r)
	u.mu.Lock()
	defer u.mu.Unlock()
	t, found := u.recent[key]
	if !found {
		t, found = u.older[key]
	}
	return t, found
}

// retry completes the increment that has the given receipt, at the consistency level of u. Any failure
// is an unknown outcome.
func (u unkeyedIncrement) retry(ctx context.Context, receipt causal.Receipt) (*pb.PutResponse, error) {
	// A missing tally proves nothing, because it may be in flight, on an unreachable node, or already
	// folded into the sum of expired writers. A tally that is found is sent as an ordinary increment, so
	// the other nodes need not know about receipts.
	tally, found := u.findTally(ctx, receipt)
	if !found {
		return nil, &rpcerr.Fault{
			Code: codes.Unavailable, Reason: pb.Reason_REASON_OUTCOME_UNKNOWN,
			Message: "the increment may have been applied, but no reachable replica has a record of it; " +
				"for one minute, a retry on the node that first received it may complete it",
		}
	}
	// A request must not be newer than its writer's expiration. The store therefore accepts the tally
	// until one retry window after that time, and it is folded only later.
	id := u.write.Write.RequestID
	w, req := u.tallyWrite(id.WithMillis(min(id.Millis(), tally.Writer.Millis())), tally)
	w.MayHaveApplied = true
	return u.s.submitIncrement(ctx, w, req)
}

// findTally looks for a tally that includes the receipt's increment, on this node and then on more and
// more of the counter's replicas.
func (u unkeyedIncrement) findTally(ctx context.Context, receipt causal.Receipt) (_ causal.Tally, found bool) {
	w := u.write
	if tally, found := u.s.unconfirmedTallies.find(w, receipt); found {
		return tally, true
	}
	for _, level := range []int{1, w.preReadLevel(), ring.All} {
		got, err := u.s.coordinator.Get(ctx, coordinator.GetRequest{
			Item: w.Item, Group: w.bucket.ReplicationGroup, R: level, Policy: w.bucket.Policy, Sync: w.Sync,
			Accepts: coordinator.AnyStaleResult,
		})
		u.s.explainer.recordTrace(ctx, got.Trace, false)
		if err != nil {
			break
		}
		if tally, found := receipt.FindTally(got.State); found {
			return tally, true
		}
	}
	return causal.Tally{}, false
}
