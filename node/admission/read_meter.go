package admission

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/node/quota"
	"github.com/starling-db/starling/node/top"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// readCounterKey is the context key of the *atomic.Int64 that counts the bytes that a request has read.
type readCounterKey struct{}

// RecordRead adds to the bytes that the request in ctx, if any, has read or rewritten on one replica.
// Rate quotas and top charge them to the extent that they exceed the request and its response.
func RecordRead(ctx context.Context, bytes int) {
	if counter, ok := ctx.Value(readCounterKey{}).(*atomic.Int64); ok {
		counter.Add(int64(bytes))
	}
}

// BytesRead returns the sum of the calls to RecordRead for the request in ctx.
func BytesRead(ctx context.Context) int {
	if counter, ok := ctx.Value(readCounterKey{}).(*atomic.Int64); ok {
		return int(counter.Load())
	}
	return 0
}

// unreturnedBytes returns the bytes that a completed call has read but neither received nor returned.
func unreturnedBytes(ctx context.Context, req, reply any) int {
	read := BytesRead(ctx)
	if read == 0 {
		return 0
	}
	return max(0, read-costOfRequest(req).bytes-responseBytes(reply))
}

// numRangeDeletes returns the items that a page of a range delete has deleted, except for the one as which
// its request counts. It returns 0 for any other reply.
func numRangeDeletes(reply any) int {
	r, _ := reply.(*pb.DeleteRangeResponse)
	return max(0, int(r.GetDeleted())-1)
}

// streamMeter is the context of a scan or change feed, and accounts for its bytes. It keeps totals,
// because a stream can read an item several messages before it sends it.
type streamMeter struct {
	context.Context
	gate   *Gate
	bucket string
	read   atomic.Int64

	mu         sync.Mutex
	sent       int
	attributed int // the bytes that top has seen
	unreturned int // the bytes that quota.PacedBulk has been charged, without prepaid
	prepaid    int // for the next page
}

type streamMeterKey struct{}

// Value implements context.Context.
func (m *streamMeter) Value(key any) any {
	switch key.(type) {
	case streamMeterKey:
		return m
	case readCounterKey:
		return &m.read
	}
	return m.Context.Value(key)
}

// settle accounts for the reads so far, and for a message of the given size. m may be nil.
func (m *streamMeter) settle(messageBytes int) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sent += messageBytes
	total := max(m.sent, int(m.read.Load()))
	if total > m.attributed {
		m.gate.observeResult(m, 1, total-m.attributed)
	}
	if load := m.gate.opts.Load; load != nil && total > m.attributed {
		load.Record(&top.Access{User: CallerName(m), Bucket: m.bucket, Bytes: total - m.attributed})
	}
	if user, _ := m.gate.rateLimiter(m); user != nil {
		cost := total - m.sent - m.unreturned
		user.Settle(quota.Work{Class: quota.PacedBulk, Bytes: cost, IsRange: cost > 0}, m.prepaid)
	}
	m.attributed, m.unreturned, m.prepaid = total, total-m.sent, 0
}

// PaceRead waits until the caller's rate quota lets the scan or change feed in ctx read another page.
// A stream with a filter could otherwise read for long without sending anything.
func PaceRead(ctx context.Context) error {
	m, ok := ctx.Value(streamMeterKey{}).(*streamMeter)
	if !ok {
		return nil
	}
	m.settle(0)
	user, _ := m.gate.rateLimiter(ctx)
	if user == nil {
		return nil
	}
	paid, err := user.Pace(ctx, quota.Work{Class: quota.PacedBulk, IsRange: true})
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.prepaid += paid
	return err
}
