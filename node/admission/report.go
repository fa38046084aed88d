package admission

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ReportOptions configures detailed reports for slow requests and traced requests.
type ReportOptions struct {
	// SlowThreshold is the latency above which a request is reported as slow. Zero disables these
	// reports.
	SlowThreshold time.Duration
	SlowLog       SlowLog
	Tracer        Tracer // nil if tracing is disabled
}

// SlowLog receives the reports of slow requests. Add must not block.
type SlowLog interface{ Add(*pb.SlowRequest) }

// Tracer exports the reports of sampled requests. Its methods must not block.
type Tracer interface {
	// ShouldSample decides whether to trace a request, given its traceparent header, which may be
	// empty.
	ShouldSample(parent string) bool
	// Add queues a completed request for export. r holds its timings, whether or not it was slow,
	// and parent is its traceparent header.
	Add(r *pb.SlowRequest, parent string, ended time.Time)
}

// shouldTrace decides whether to trace a request. parent is its traceparent header, if any.
func (g *Gate) shouldTrace(parent string) bool {
	return g.opts.Tracer != nil && g.opts.Tracer.ShouldSample(parent)
}

// traceparentHeader is the header of W3C Trace Context.
const traceparentHeader = "traceparent"

// incomingTraceparent returns the traceparent header of a unary call. It must not be used for
// Session streams, because a stream's header does not apply to its individual calls.
func incomingTraceparent(ctx context.Context) string {
	if header := metadata.ValueFromIncomingContext(ctx, traceparentHeader); len(header) == 1 {
		return header[0]
	}
	return ""
}

// WantsExplain reports whether the request's report needs the coordinator's trace (a pb.Explain) of
// a quorum operation. elapsed is the operation's duration. The trace is needed if the request is
// traced or the operation exceeded half of the slow-request threshold. Half is used because a
// request may consist of two operations that exceed the threshold only together.
func (g *Gate) WantsExplain(ctx context.Context, elapsed time.Duration) bool {
	c := callFromContext(ctx)
	return c != nil && (c.traced || g.opts.SlowThreshold > 0 && elapsed > g.opts.SlowThreshold/2)
}

// IsTraced reports whether the request that ctx belongs to is traced.
func IsTraced(ctx context.Context) bool {
	c := callFromContext(ctx)
	return c != nil && c.traced
}

// RecordExplain adds x to the slow-request or trace report of the request in ctx. x is the
// coordinator's trace of a quorum operation that has just ended. The caller must not use x
// afterward.
func RecordExplain(ctx context.Context, x *pb.Explain) {
	callFromContext(ctx).updateReport(func(c *Call) {
		now := time.Now()
		if prev := c.report.GetExplain(); prev != nil {
			if x = mergeExplains(prev, x, now.Sub(c.explainSetAt)); x == prev {
				return
			}
		}
		c.report.Explain, c.explainSetAt = x, now
	})
}

// maxTraceMessages is the maximum number of replica messages in a merged coordinator trace.
const maxTraceMessages = 32

// mergeExplains combines the coordinator's traces of two quorum operations that served one client
// request. gap is the time from the end of first to the end of second.
//
// If second began after first ended, the traces are concatenated. Examples are a retry at a newer
// ring epoch, and a delete that has no causal context and so reads the item first. If the traces
// overlap, as in a batch, or have too many messages, mergeExplains returns the one that took
// longer.
func mergeExplains(first, second *pb.Explain, gap time.Duration) *pb.Explain {
	totalUs := first.GetDurationUs() + uint64(gap.Microseconds())
	if uint64(gap.Microseconds()) < second.GetDurationUs() ||
		len(first.GetReplicas())+len(second.GetReplicas()) > maxTraceMessages {
		if second.GetDurationUs() > first.GetDurationUs() {
			return second
		}
		return first
	}
	offsetUs := totalUs - second.GetDurationUs()
	for _, m := range second.GetReplicas() {
		m.AskedUs += offsetUs
		if m.GetAnsweredUs() > 0 {
			m.AnsweredUs += offsetUs
		}
	}
	second.Replicas, second.DurationUs = append(first.GetReplicas(), second.GetReplicas()...), totalUs
	return second
}

// RecordForward records an attempt, successful or not, to forward the request to another node.
func RecordForward(ctx context.Context, to string, elapsed time.Duration) {
	callFromContext(ctx).updateReport(func(c *Call) {
		c.report.ForwardedTo = to
		c.report.ForwardedUs += uint64(elapsed.Microseconds())
	})
}

// recordQuotaWait adds a wait for memory to the call's report.
func (c *Call) recordQuotaWait(d time.Duration) {
	if d < time.Millisecond {
		return
	}
	c.updateReport(func(c *Call) {
		c.report.RoomUs += uint64(d.Microseconds())
		if !c.admissionDecided {
			c.memoryWaitBeforeAdmit += d
		}
	})
}

// updateReport calls change to modify c's slow-request or trace report, with reportMu held. It does
// nothing if c is nil or the report has already been emitted.
func (c *Call) updateReport(change func(*Call)) {
	if c == nil {
		return
	}
	c.reportMu.Lock()
	defer c.reportMu.Unlock()
	if c.reportEmitted {
		return
	}
	if c.report == nil {
		c.report = &pb.SlowRequest{}
	}
	change(c)
}

// ReportIfSlowOrTraced emits the slow-request or trace report for an operation that has no request
// metrics of its own, such as one page of a scan or a forwarded write.
func (g *Gate) ReportIfSlowOrTraced(c *Call, op string, req any, start time.Time, err error) {
	outcome := "ok"
	if err != nil {
		outcome = rpcerr.ReasonName(rpcerr.From(err).Reason)
	}
	g.reportCall(c, op, req, time.Since(start), outcome)
}

// reportCall emits the report of a completed call if the call was slow or traced.
func (g *Gate) reportCall(c *Call, op string, req any, elapsed time.Duration, outcome string) {
	if c == nil || !c.traced && (g.opts.SlowThreshold == 0 || elapsed+c.memoryWaitBeforeAdmit <= g.opts.SlowThreshold) {
		return
	}
	now := time.Now()
	c.reportMu.Lock()
	r := c.report
	c.report, c.reportEmitted = nil, true
	c.reportMu.Unlock()
	if r == nil {
		r = &pb.SlowRequest{}
	}
	elapsed += c.memoryWaitBeforeAdmit
	ended := g.opts.Now()
	r.EndedMs, r.Node, r.Op, r.DurationUs, r.Outcome, r.Forwarded =
		ended.UnixMilli(), g.opts.NodeName, op, uint64(elapsed.Microseconds()), outcome, c.Forwarded
	if x := r.GetExplain(); x != nil {
		r.Token = x.GetToken()
		r.CoordinatedUs = uint64(max(
			elapsed-now.Sub(c.explainSetAt)-time.Duration(x.GetDurationUs())*time.Microsecond, 0,
		).Microseconds())
	}
	r.User = c.reportedUser()
	g.setBucketAndRingToken(r, req)
	if g.opts.SlowThreshold > 0 && elapsed > g.opts.SlowThreshold {
		g.opts.SlowLog.Add(r)
	}
	if c.traced {
		g.opts.Tracer.Add(r, c.Traceparent, ended)
	}
}

// setBucketAndRingToken sets the report's bucket and ring token from req. Reports never include keys.
func (g *Gate) setBucketAndRingToken(r *pb.SlowRequest, req any) {
	req = firstItemOrRequest(req)
	if in, ok := req.(interface{ GetBucket() string }); ok {
		r.Bucket = reportedBucketName(in.GetBucket())
	}
	var key []byte
	switch of := req.(type) {
	case interface{ GetKey() *pb.ItemKey }:
		key = of.GetKey().GetPartitionKey()
	case *pb.QueryRequest:
		key = of.GetPartitionKey()
	}
	if len(key) > 0 {
		r.Token = g.opts.Cluster.KeyToken(r.Bucket, key)
	}
}

// firstItemOrRequest returns the message from which a slow-request or trace report takes its bucket and
// ring token. For a multi-item transaction or snapshot read, that is the first item. For any other
// request, it is req itself.
func firstItemOrRequest(req any) any {
	if r, ok := req.(*pb.TransactRequest); ok && len(r.GetActions()) > 0 {
		return r.GetActions()[0]
	}
	if r, ok := req.(*pb.TransactGetRequest); ok && len(r.GetItems()) > 0 {
		return r.GetItems()[0]
	}
	return req
}

// maxBucketNameBytes limits the bucket name in a report. It exceeds the length of any valid name.
const maxBucketNameBytes = 300

// reportedBucketName returns the name under which a request's bucket is reported.
func reportedBucketName(bucket string) string {
	if bucket == "" {
		return "default"
	}
	return rpcerr.Truncate(bucket, maxBucketNameBytes)
}

// opName derives an operation name from a gRPC method, for calls whose request was not decoded.
func opName(method string) string {
	return strings.ToLower(method[strings.LastIndexByte(method, '/')+1:])
}
