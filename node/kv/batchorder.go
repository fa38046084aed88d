package kv

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/batchkeys"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// If a batch puts one key several times and the policy keeps one value, the last put must win.
// Running all puts in sequence would not ensure that: an item remembers few request IDs, so a retry
// of the batch could apply the first puts again and skip the last. Puts that a later put makes
// redundant are therefore never executed. They report the outcome of that put.
//
// That includes the puts before one that keeps the TTL, which inherits their TTL instead. If both were executed, a
// delayed copy of the batch could store the earlier one last: its promise holds until the whole call returns.
//
// The order holds only within one request. The Go client therefore sends all puts of a key in one request,
// or in consecutive requests if they do not fit.

// repeatedPut is a valid put of a key that occurs several times in a batch.
type repeatedPut struct {
	index       int // position in the request
	conditional bool
	keepsTTL    bool
	ttl         time.Duration // 0 for none; if keepsTTL is set, it applies only to an absent item
}

// putPair holds the positions in a request of two puts of one key.
type putPair struct{ earlier, later int }

// putOrder is the plan for the repeated keys of a batch.
type putOrder struct {
	// mayInheritTTL is false while a member runs release 0.8. If that node received a retry, it would execute the put that
	// this node has skipped, and take the later one for a duplicate.
	mayInheritTTL bool
	// heirs lists the puts that have inherited the TTL of a put that they replace.
	heirs []repeatedPut
	// replaced lists the puts that are not executed, each with the later put that replaces it.
	replaced []putPair
	// rounds[n] lists the puts that wait for n+1 others, each with its immediate predecessor.
	rounds [][]putPair
}

// addKey plans the puts of one key, which must be in request order.
func (o *putOrder) addKey(puts []repeatedPut) {
	var kept []repeatedPut
	for _, put := range puts {
		for o.replacesLast(put, kept) {
			last := len(kept) - 1
			if put.keepsTTL && o.mayInheritTTL {
				put.keepsTTL, put.ttl = kept[last].keepsTTL, kept[last].ttl
				o.heirs = append(o.heirs, put)
			}
			o.replaced = append(o.replaced, putPair{kept[last].index, put.index})
			kept = kept[:last]
		}
		kept = append(kept, put)
	}
	for n := range len(kept) - 1 {
		if n == len(o.rounds) {
			o.rounds = append(o.rounds, nil)
		}
		o.rounds[n] = append(o.rounds[n], putPair{kept[n].index, kept[n+1].index})
	}
}

// replacesLast reports whether p makes the last of the earlier puts redundant.
func (o *putOrder) replacesLast(p repeatedPut, earlier []repeatedPut) bool {
	last := len(earlier) - 1
	if last < 0 || p.conditional || earlier[last].conditional {
		return false
	}
	if !p.keepsTTL || o.mayInheritTTL {
		return true
	}
	// A put that keeps the TTL still sets it if the item is absent, so another put must precede it.
	return earlier[last].keepsTTL && last > 0 && !earlier[last-1].conditional
}

// withInheritedTTLs returns the items to execute in place of those of the request, which it does not modify.
func (o *putOrder) withInheritedTTLs(items []*pb.BatchPutItem) []*pb.BatchPutItem {
	if len(o.heirs) == 0 {
		return items
	}
	items = slices.Clone(items)
	for _, heir := range o.heirs {
		item := items[heir.index]
		sealed, _ := cutContextExpiry(item.GetContext()) // the expiration time would override the inherited TTL
		items[heir.index] = &pb.BatchPutItem{
			Key: item.Key, Value: item.Value, Context: sealed, RequestId: item.RequestId, Attempt: item.Attempt,
			Ttl: writeTTLProto(heir.ttl, heir.keepsTTL),
		}
	}
	return items
}

// orderPuts plans the puts of repeated keys, and marks those that must not start yet as deferred.
// put(i) builds the request for item i.
func (b *writeBatch) orderPuts(ctx context.Context, items []*pb.BatchPutItem, put func(int) *peerpb.Forward) putOrder {
	order := putOrder{mayInheritTTL: b.s.membersProveAttempts()}
	if b.sharedSettings != nil && b.sharedSettings.bucket.Policy == causal.Siblings {
		return order
	}
	repeated := batchkeys.Repeated(len(items), func(i int) (partition, sort []byte) {
		return items[i].GetKey().GetPartitionKey(), items[i].GetKey().GetSortKey()
	})
	for _, sameKey := range repeated {
		order.addKey(b.validateRepeatedPuts(ctx, sameKey, put))
	}
	for _, pair := range order.replaced {
		b.outcomes[pair.earlier].deferred = true
	}
	for _, pair := range slices.Concat(order.rounds...) {
		b.outcomes[pair.later].deferred = true
	}
	return order
}

// validateRepeatedPuts returns the puts that need ordering, and records the errors of invalid ones.
func (b *writeBatch) validateRepeatedPuts(
	ctx context.Context, indexes []int, put func(int) *peerpb.Forward,
) (puts []repeatedPut) {
	for _, i := range indexes {
		req := put(i).GetPut()
		if bytes.Equal(req.GetContext(), wildcardContext) {
			req.Context = nil
		}
		var w *write
		var err error
		req.RequestId, err = b.s.ensureRequestID(req.GetRequestId())
		if err == nil {
			w, err = b.s.parsePut(ctx, req, origin{inBatch: true})
		}
		if err == nil {
			err = b.s.tables.checkPut(ctx, w)
		}
		if err != nil {
			b.outcomes[i].err = err
		} else if w.bucket.Policy != causal.Siblings {
			conditional := w.bucket.Policy == causal.Linear && len(req.GetContext()) > 0
			puts = append(puts, repeatedPut{index: i, conditional: conditional, keepsTTL: w.TTLUpdate != nil, ttl: w.Write.TTL})
		}
	}
	return puts
}

// runDeferred completes the puts that orderPuts deferred. All other puts must be complete.
func (b *writeBatch) runDeferred(ctx context.Context, order putOrder, put func(int) *peerpb.Forward) {
	for _, round := range order.rounds {
		unsettled := b.s.withhold(ctx, b.settle(), nil) // an unanswered forward of an earlier put could undo a later one
		for _, pair := range round {
			b.outcomes[pair.later].deferred = false
			if err := cmp.Or(unsettled, b.outcomes[pair.earlier].err); blocksLaterPuts(err) {
				b.outcomes[pair.later].err = err
			}
		}
		b.runRemaining(ctx, put)
	}
	for _, pair := range slices.Backward(order.replaced) {
		b.outcomes[pair.earlier] = b.outcomes[pair.later]
	}
}

// blocksLaterPuts reports whether a put that returned err may still take effect, by itself or
// through a retry. Later puts of its key must then fail too, so that the client retries them all.
func blocksLaterPuts(err error) bool {
	if err == nil {
		return false
	}
	f := rpcerr.From(err)
	return f.Code != codes.InvalidArgument && f.Reason != pb.Reason_REASON_PRECONDITION_FAILED
}
