package kv

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// forward sends a client's write to node id, which is eligible to coordinate it, and waits up to
// timeout for the reply. If timeout is zero, only the deadline of ctx limits the wait.
func (s *Service) forward(
	ctx context.Context, id ring.NodeID, req *peerpb.Forward, timeout time.Duration,
) (*peerpb.ForwardReply, error) {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout+s.forwardAllowance(id, req))
		defer cancel()
	}
	if admission.HasPriority(ctx) && !req.GetPriority() { // an earlier attempt may still be reading req
		req.Priority = true
	}
	start := time.Now()
	reply, err := s.peers.Call(ctx, id, &peerpb.PeerRequest{
		Epoch: s.cluster.Epoch().Number, Body: &peerpb.PeerRequest_Forward{Forward: req},
	})
	admission.RecordForward(ctx, s.cluster.Name(id), time.Since(start))
	admission.RecordRead(ctx, int(min(reply.GetForward().GetReadBytes(), math.MaxInt32)))
	return reply.GetForward(), err
}

// forwardAllowance returns the extra time that a forwarded write needs if its coordinator or its replicas are distant.
func (s *Service) forwardAllowance(id ring.NodeID, req *peerpb.Forward) time.Duration {
	return max(s.gate.Remote.Allowance(req), s.cluster.NodeAllowance(id))
}

// forwarder implements the methods of coordinator.Forwarder that are the same for all writes.
type forwarder struct{ s *Service }

func (forwarder) Classify(err error) coordinator.FailureClass {
	return rpcerr.ClassifyCoordinatorError(err)
}

func (f forwarder) RecordTrace(ctx context.Context, t *coordinator.Trace) {
	f.s.explainer.recordTrace(ctx, t, false)
}

// putForwarder implements coordinator.Forwarder for a put, a delete, a touch or an increment.
type putForwarder struct {
	forwarder
	request  *peerpb.Forward
	write    *write          // the parsed request
	explain  bool            // the client requested the coordinator's trace
	response *pb.PutResponse // set when Forward succeeds
	// lostExpiry is the latest expiry of the forwards that may still fix their effect, or 0.
	lostExpiry int64

	sessionToken *sessiontoken.Token // nil without session guarantees; updated when Forward succeeds
	open         *openForwards       // nil if an attempt ends at its timeout
}

func (f *putForwarder) Forward(ctx context.Context, to ring.NodeID, timeout time.Duration, isRetry bool) error {
	f.sealContext()
	if f.open != nil && timeout > 0 {
		return f.open.forward(ctx, f, to, timeout)
	}
	request, expires := f.nextAttempt(withExplainIfTraced(ctx, f.request), to, timeout, isRetry)
	reply, err := f.forwardWithToken(ctx, to, request, timeout, f.sessionToken)
	if err != nil {
		if f.Classify(err).MayHaveApplied {
			f.lostExpiry = max(f.lostExpiry, expires)
		}
		return err
	}
	switch r := reply.GetResponse().(type) {
	case *peerpb.ForwardReply_Put:
		f.response = r.Put
	case *peerpb.ForwardReply_Delete:
		f.response = deleteToPutResponse(r.Delete)
	default:
		return rpcerr.MalformedReply(f.s.cluster.Name(to), "an empty reply to a forwarded write")
	}
	if x := f.response.GetExplain(); x != nil {
		x.ReceivedBy = f.s.cfg.Name
		if !f.explain { // the trace was requested for distributed tracing, not by the client
			admission.RecordExplain(ctx, redactExplain(x))
			f.response.Explain = nil
		}
	}
	return nil
}

// nextAttempt returns the request of a forward, and its expiry. That is 0 if its effect is fixed already.
func (f *putForwarder) nextAttempt(
	m *peerpb.Forward, to ring.NodeID, timeout time.Duration, isRetry bool,
) (_ *peerpb.Forward, expiresMillis int64) {
	w, promised := f.write, int64(0)
	isRetry = isRetry || w.Write.Attempt == causal.DeclaredRetry
	if proof := &w.Write.Proof; proof.Effect == causal.TimestampEffect || w.PreRead != nil || w.Write.Basis == causal.StoredState {
		switch expiresMillis = proof.ExpiresMillis; {
		case proof.Promise == causal.OwnPromise:
			// This node does the waiting, so it renews the promise, and doubles it after each refusal.
			lifetime := max(timeout, causal.PromiseLifetime) << w.numIDRetries
			expiresMillis = f.s.clock.WallTime().Add(min(lifetime+f.s.forwardAllowance(to, m), causal.RetryWindow)).UnixMilli()
			promised = expiresMillis
		case proof.Promise == causal.Promised && isRetry: // the promise that ATTEMPT_FIRST implied still holds
			promised = expiresMillis
		}
	}
	if isRetry || promised != 0 {
		m = withAttempt(m, isRetry, promised)
	}
	return m, expiresMillis
}

// sealContext adds write.unsealedContext to the request. Only the first attempt modifies the request,
// because later ones may overlap with a send of it.
func (f *putForwarder) sealContext() {
	var token *[]byte
	if put := f.request.GetPut(); put != nil {
		token = &put.Context
	} else if deleted := f.request.GetDelete(); deleted != nil {
		token = &deleted.Context
	}
	if token != nil && len(*token) == 0 && !f.write.unsealedContext.IsZero() {
		*token = f.s.sealerProvider.Sealer().Seal(f.write.Item, f.write.unsealedContext)
	}
}

// withExplainIfTraced returns a copy of m that requests the remote coordinator's trace if the call
// is traced, and m itself otherwise.
func withExplainIfTraced(ctx context.Context, m *peerpb.Forward) *peerpb.Forward {
	if !admission.IsTraced(ctx) {
		return m
	}
	m = proto.CloneOf(m)
	mutableOptions(m).Explain = true
	return m
}

// mutableOptions returns the options of a forwarded put, delete, touch or increment. It creates them if they are unset.
func mutableOptions(m *peerpb.Forward) *pb.WriteOptions {
	var o **pb.WriteOptions
	switch r := m.GetRequest().(type) {
	case *peerpb.Forward_Put:
		o = &r.Put.Options
	case *peerpb.Forward_Delete:
		o = &r.Delete.Options
	case *peerpb.Forward_Touch:
		o = &r.Touch.Options
	default:
		o = &m.GetIncrement().Options
	}
	*o = cmp.Or(*o, new(pb.WriteOptions))
	return *o
}

// conditionalWriteForwarder implements coordinator.Forwarder for a conditional write.
type conditionalWriteForwarder struct {
	forwarder
	request     *pb.ChangeRequest
	bucketID    uint64
	skipsStream bool
	response    *pb.ChangeResponse // set when Forward succeeds
}

func (f *conditionalWriteForwarder) Forward(
	ctx context.Context, to ring.NodeID, timeout time.Duration, isRetry bool,
) error {
	m := proto.CloneOf(f.request)
	m.Again = isRetry
	reply, err := f.s.forward(ctx, to, &peerpb.Forward{
		Request: &peerpb.Forward_Change{Change: m}, BucketId: f.bucketID, SkipsStream: f.skipsStream,
	}, timeout)
	if err != nil {
		return err
	}
	if f.response = reply.GetChange(); f.response == nil {
		return rpcerr.MalformedReply(f.s.cluster.Name(to), "an empty reply to a forwarded conditional write")
	}
	if x := f.response.GetExplain(); x != nil {
		x.ReceivedBy = f.s.cfg.Name
	}
	return nil
}

// learnBucket fetches the cluster metadata if this node has not heard of the bucket with the given ID,
// which may be 0. A lookup by name would not do so while the node still knows a predecessor with the same
// name.
func (s *Service) learnBucket(ctx context.Context, id uint64) error {
	return s.buckets.RefreshUnless(ctx, func(snap *metadata.Snapshot) bool {
		_, known := snap.BucketByID(id)
		return id == 0 || known || snap.IsBucketDropped(id)
	})
}

// checkForwardedBucket returns an error unless b is the bucket for which the sender validated and
// authorized m.
func checkForwardedBucket(m *peerpb.Forward, b *metadata.Bucket) error {
	if id := m.GetBucketId(); id != 0 && id != b.ID {
		return rpcerr.FromBucketError(metadata.BucketReplacedError(b.Name))
	}
	return nil
}

// CoordinateForwarded admits and coordinates a write that another node forwarded to this one.
func (s *Service) CoordinateForwarded(ctx context.Context, m *peerpb.Forward) (*peerpb.ForwardReply, error) {
	if m.GetPriority() {
		ctx = admission.WithPriority(ctx)
	}
	return s.coordinateWithToken(ctx, m, nil)
}

// coordinateWithToken is like CoordinateForwarded, and records the write in the session token unless
// that is nil.
func (s *Service) coordinateWithToken(
	ctx context.Context, m *peerpb.Forward, session *sessiontoken.Token,
) (reply *peerpb.ForwardReply, err error) {
	if guaranteed := m.GetGuaranteed(); guaranteed != nil {
		return NewSessionGuarantees(s).coordinateForwarded(ctx, guaranteed)
	}
	call, start := &admission.Call{Context: ctx, Forwarded: true}, time.Now()
	// Finish before the forwarding node's deadline. That node then receives an error that says how
	// far the write got, instead of timing out.
	ctx, cancel := s.gate.WithRequestDeadline(call)
	defer cancel()
	select {
	case <-s.ready: // the node knows the cluster's membership
	case <-s.stopping.Done():
	case <-ctx.Done():
	}
	if err := s.gate.CheckServing(); err != nil {
		return nil, err
	}
	size := max(len(m.GetPut().GetValue()), len(admission.ChangePayload(m.GetChange())), len(m.GetTransactionStep().GetValue()))
	defer call.MemoryQuota.Release()
	reserve := func(item causal.ItemKey, group int) error {
		return s.gate.ReserveForwardedWrite(ctx, call, size, s.storedBytes(item, group))
	}
	release, err := s.gate.AdmitForwarded(ctx, m, size)
	if err != nil {
		return nil, err
	}
	defer func() {
		release(err)
		if reply != nil {
			reply.ReadBytes = uint64(admission.BytesRead(call))
		}
	}()
	if step := m.GetTransactionStep(); step != nil {
		return registers{s}.coordinateForwarded(ctx, step)
	}
	if err := s.learnBucket(ctx, m.GetBucketId()); err != nil {
		return nil, err
	}
	var w *write
	defer func() {
		switch {
		case m.GetDelete() != nil:
			s.gate.ReportIfSlowOrTraced(call, "delete", m.GetDelete(), start, err)
		case m.GetTouch() != nil:
			s.gate.ReportIfSlowOrTraced(call, "touch", m.GetTouch(), start, err)
		case m.GetIncrement() != nil:
			s.gate.ReportIfSlowOrTraced(call, "increment", m.GetIncrement(), start, err)
		case m.GetChange() != nil:
			s.gate.ReportIfSlowOrTraced(call, "change", m.GetChange(), start, err)
		default:
			s.gate.ReportIfSlowOrTraced(call, "put", m.GetPut(), start, err)
		}
	}()
	from := origin{session: session, inBatch: m.GetInBatch(), generatedID: m.GetOnlyPromised()}
	switch req := m.GetRequest().(type) {
	case *peerpb.Forward_Change:
		// The sender has checked the access to a stream log.
		ch, err := s.validateConditionalWrite(metadata.WithTableAccess(ctx), req.Change)
		if err == nil {
			err = checkForwardedBucket(m, ch.bucket)
		}
		if err == nil {
			err = reserve(ch.Item, ch.bucket.ReplicationGroup)
		}
		if err != nil {
			return nil, err
		}
		ch.SkipsStream = m.GetSkipsStream()
		resp, err := workers.Await(func(done func(*pb.ChangeResponse, error)) {
			s.coordinator.StartChange(ctx, ch.request(req.Change.GetAgain()),
				func(res coordinator.ChangeResult, err error) { s.finishConditionalWrite(ctx, ch, res, err, done) })
		})
		return &peerpb.ForwardReply{Response: &peerpb.ForwardReply_Change{Change: resp}}, err
	case *peerpb.Forward_Put:
		w, err = s.parsePut(ctx, req.Put, from)
	case *peerpb.Forward_Delete:
		w, err = s.parseDelete(ctx, req.Delete, from)
	case *peerpb.Forward_Touch:
		w, err = s.parseTouch(ctx, req.Touch, from)
	case *peerpb.Forward_Increment:
		w, err = s.parseForwardedIncrement(ctx, m, session)
	default:
		err = errors.New("the forwarded request is empty")
	}
	if err == nil {
		err = checkForwardedBucket(m, w.bucket)
	}
	if err == nil {
		err = reserve(w.Item, w.bucket.ReplicationGroup)
	}
	if err != nil {
		return nil, err
	}
	w.isForwarded = true
	switch basis := causal.Basis(m.GetBasis()); basis {
	case causal.PartialRead, causal.MajorityRead:
		// The sender has fixed the effect, so it does not outwait this forward, and the promise cannot prove a completion.
		w.Write.Basis, w.Write.Proof.Promise = basis, causal.Unpromised
	case causal.StoredState:
		w.Write.Basis = basis
	}
	resp, err := workers.Await(func(done func(*pb.PutResponse, error)) {
		s.coordinator.StartPut(ctx, s.putRequest(w),
			func(res coordinator.PutResult, err error) { s.finishPut(ctx, w, res, err, 0, done) })
	})
	if w.Write.Tombstone {
		return &peerpb.ForwardReply{Response: &peerpb.ForwardReply_Delete{Delete: putToDeleteResponse(resp)}}, err
	}
	return &peerpb.ForwardReply{Response: &peerpb.ForwardReply_Put{Put: resp}}, err
}
