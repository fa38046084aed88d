package kv

import (
	"bytes"
	"context"
	"math"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/encoding/mergepatch"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxCurrentValueBytes applies to responses that report an item's current value: those of
// WaitChange and of rejected conditional writes. A larger value is omitted from the response.
const maxCurrentValueBytes = 64 << 10

// conditionalWrite is a validated conditional write to an item in a linearizable bucket.
type conditionalWrite struct {
	*write
	coordinator.Change
}

// WithContendedItem returns a context for in-process conditional writes (Change) to an item that other
// nodes are probably writing too. All nodes send such writes to the same coordinator. That costs a
// network hop, but avoids competing Paxos proposals.
func WithContendedItem(ctx context.Context) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.ContendedItem = true })
}

// Change performs a conditional write in a linearizable bucket. It validates the request, then
// coordinates it locally or forwards it to an owner of the item.
//
// An unmet condition is reported in a normal response, because an error cannot carry the item's current
// value.
func (s *Service) Change(ctx context.Context, req *pb.ChangeRequest) (*pb.ChangeResponse, error) {
	return workers.Await(func(done func(*pb.ChangeResponse, error)) { s.startConditionalWrite(ctx, req, done) })
}

// startConditionalWrite is the asynchronous form of Change, which performs a conditional write.
func (s *Service) startConditionalWrite(
	ctx context.Context, req *pb.ChangeRequest, done func(*pb.ChangeResponse, error),
) {
	var err error
	if req.RequestId, err = s.ensureRequestID(req.GetRequestId()); err != nil {
		done(nil, err)
		return
	}
	ch, err := s.validateConditionalWrite(ctx, req)
	if err == nil && ch.Patch != nil {
		err = s.checkMembersCanPatch()
	}
	if err == nil {
		err = s.tables.admitWrite(ctx, ch, req)
	}
	if err == nil {
		err = s.reserveForStoredItem(ctx, ch.Item, ch.bucket.ReplicationGroup)
	}
	if err != nil {
		done(nil, err)
		return
	}
	ch.SkipsStream = callopts.From(ctx).SkipsStream
	f := &conditionalWriteForwarder{forwarder: forwarder{s}, request: req, bucketID: ch.bucket.ID, skipsStream: ch.SkipsStream}
	change := ch.request(req.GetAgain())
	// A client cannot avoid contention on an item that it changes without reading it, so these changes
	// always share the Paxos rounds of one owner.
	change.PreferPrimary = ch.DerivesValue() || callopts.From(ctx).ContendedItem
	s.coordinator.DispatchChange(ctx, change, ch.bucket.N, f,
		func(res coordinator.ChangeResult, err error) {
			if f.response != nil {
				done(f.response, nil)
				return
			}
			s.finishConditionalWrite(ctx, ch, res, err, done)
		})
}

func (s *Service) validateConditionalWrite(
	ctx context.Context, req *pb.ChangeRequest,
) (ch *conditionalWrite, err error) {
	ch = new(conditionalWrite)
	if err = s.checkValueSize(len(req.GetPut())); err != nil {
		return nil, err
	}
	token := req.GetCondition().GetContext()
	if ch.write, err = s.parseWrite(ctx, req.GetBucket(), req.GetKey(), token, req.GetRequestId(),
		req.GetOptions(), nil); err != nil {
		return nil, err
	}
	if ch.bucket.Policy != causal.Linear {
		return nil, ch.notLinearizableError(req)
	}
	ch.FencingToken = causal.HLC(req.GetFence())
	if holder := req.GetHolder(); len(holder) > 0 {
		if ch.LeaseHolder, err = causal.ParseRequestID(holder); err != nil {
			return nil, invalidArgument("invalid lease holder: must be the 16 bytes of a UUIDv7")
		}
	}
	if ch.If, err = parseCondition(req.GetCondition()); err != nil {
		return nil, err
	}
	ch.Change.Write = ch.write.Write
	switch action := req.GetAction().(type) {
	case *pb.ChangeRequest_Put:
		ch.Change.Write.Value = action.Put
	case *pb.ChangeRequest_Add:
		ch.IsIncrement, ch.Delta = true, action.Add
	case *pb.ChangeRequest_Patch:
		return ch, s.parsePatch(ch, action.Patch, req.GetTtl())
	case *pb.ChangeRequest_Touch:
		if !action.Touch {
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"invalid request: the \"touch\" field must be true if set")
		}
		ch.IsTouch = true
		ch.Change.Write.TTL, err = resolveTTL(ch.bucket, req.GetTtl())
		return ch, err
	case *pb.ChangeRequest_Delete:
		if !action.Delete || req.GetTtl() != nil {
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"invalid delete request: the delete field must be true, and the ttl field must not be set")
		}
		ch.Change.Write.Tombstone = true
		return ch, nil
	default:
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the request specifies no operation: set the put, delete, add, touch or patch field")
	}
	ch.Change.Write.TTL, ch.KeepsTTL, err = resolveWriteTTL(ch.bucket, req.GetTtl())
	return ch, err
}

// parsePatch validates a JSON merge patch, and makes it the action of ch.
func (s *Service) parsePatch(ch *conditionalWrite, patch *pb.MergePatch, ttl *pb.TimeToLive) (err error) {
	if err := s.checkValueSize(len(patch.GetJson())); err != nil {
		return err
	}
	if err := mergepatch.Check(patch.GetJson()); err != nil {
		return invalidArgument("invalid JSON merge patch: %.300v", err)
	}
	ch.Patch = &coordinator.PatchOptions{MayCreate: patch.GetCreate(), MaxValueBytes: int(s.cfg.MaxValueBytes)}
	ch.Change.Write.Value = patch.GetJson()
	ch.Change.Write.TTL, ch.KeepsTTL, err = resolveWriteTTL(ch.bucket, ttl)
	ch.KeepsTTL = ch.KeepsTTL || ttl.GetKind() == nil
	return err
}

// checkMembersCanPatch refuses patches while a member runs release 0.8. Such a node would reject a forwarded
// patch as a request without an action, so patches would work for only some of the items.
func (s *Service) checkMembersCanPatch() error {
	if snap := s.clusterMetadata.Snapshot(); !snap.MembersSupport(metadata.PatchFeatureLevel) {
		if err := snap.CheckFeature(metadata.PatchFeatureLevel); err != nil {
			return rpcerr.Rejected(codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT, err)
		}
	}
	return nil
}

func parseCondition(c *pb.Condition) (out coordinator.Condition, err error) {
	valid := true
	switch is := c.GetIs().(type) {
	case *pb.Condition_Absent:
		out.Kind, valid = coordinator.IfAbsent, is.Absent
	case *pb.Condition_Present:
		out.Kind, valid = coordinator.IfPresent, is.Present
	case *pb.Condition_Version:
		out.Kind, out.Version = coordinator.IfVersion, causal.Dot{
			Actor: causal.Actor(is.Version.GetActor()), HLC: causal.HLC(is.Version.GetHlc()),
		}
	case *pb.Condition_Value:
		out.Kind, out.Value = coordinator.IfValue, is.Value
	case *pb.Condition_Context:
		out.Kind = coordinator.IfLatestSeen
	case *pb.Condition_AtLeast:
		out.Kind, out.Min = coordinator.IfAtLeast, is.AtLeast
	default:
		if c != nil {
			return out, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"invalid condition: no supported condition field is set; if the request sets one, upgrade this node")
		}
	}
	if !valid {
		return out, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"invalid condition: the \"absent\" and \"present\" fields must be true if set")
	}
	return out, nil
}

// request returns the coordinator request for ch. isRetry means that the request was sent before,
// so an earlier attempt may have taken effect.
func (ch *conditionalWrite) request(isRetry bool) coordinator.ChangeRequest {
	return coordinator.ChangeRequest{
		Item: ch.Item, Group: ch.bucket.ReplicationGroup, Change: ch.Change, IsRetry: isRetry, Explain: ch.Explain,
	}
}

// finishConditionalWrite passes the outcome of a conditional write that this node coordinated to done.
func (s *Service) finishConditionalWrite(
	ctx context.Context, ch *conditionalWrite, res coordinator.ChangeResult, err error,
	done func(*pb.ChangeResponse, error),
) {
	explain := s.explainer.recordTrace(ctx, res.Trace, ch.Explain)
	if err != nil {
		done(nil, err)
		return
	}
	recordItemRead(ctx, res.State)
	if res.RefusalReason == coordinator.PatchedValueTooLarge {
		done(nil, rpcerr.Invalid(pb.Reason_REASON_VALUE_TOO_LARGE,
			"the patched value would be too large (maximum %d bytes)", ch.Patch.MaxValueBytes))
		return
	}
	s.runInlineIfSmall(res.State.Size(), func() { done(s.changeResponse(ch, &res, explain), nil) })
}

// changeResponse builds the client response for an applied or rejected conditional write.
func (s *Service) changeResponse(
	ch *conditionalWrite, res *coordinator.ChangeResult, explain *pb.Explain,
) *pb.ChangeResponse {
	resp := &pb.ChangeResponse{
		Context: s.encodeContextToken(causal.Linear, ch.Item, res.State), Repeated: res.IsDuplicate,
		ClockOffsetMs: uint32(s.clock.MaxOffset().Milliseconds()),
		Acknowledged:  uint32(ring.RequiredResponses(ring.Majority, ch.bucket.N)), Explain: explain,
	}
	var last *causal.Version
	if len(res.State.Versions) > 0 {
		last = &res.State.Versions[0]
	}
	if res.RefusalReason != coordinator.NotRefused {
		resp.Refused, resp.Message = conditionalWriteRejections[res.RefusalReason].reason,
			conditionalWriteRejections[res.RefusalReason].text
		if visible := visibleVersionsAt(res.State, res.AsOf); len(visible) > 0 {
			if resp.Present = visible[0]; len(resp.GetPresent().GetValue()) > maxCurrentValueBytes {
				resp.Present.Value, resp.PresentCut = nil, true
			}
		} else if res.RefusalReason == coordinator.ConditionFalse {
			resp.Message += ": the item has no value"
		}
		return resp
	}
	if res.Dot != (causal.Dot{}) {
		resp.Dot, resp.ExpiresAtMs = dotProto(res.Dot), last.ExpiresAt.Millis()
		if ch.IsIncrement {
			resp.Number, _ = strconv.ParseInt(string(last.Value), 10, 64) // cannot fail: this write produced the value
		}
		if ch.Patch != nil {
			resp.Value = last.Value
		}
	}
	return resp
}

// notLinearizableError returns the error for a request that the bucket's conflict policy rules out.
func (w *write) notLinearizableError(req *pb.ChangeRequest) error {
	feature := "conditional writes and leases"
	advice := ""
	if req.GetPatch() != nil {
		feature = "patches"
	}
	if _, isAdd := req.GetAction().(*pb.ChangeRequest_Add); isAdd {
		feature = "atomic numbers"
		if w.bucket.Policy == causal.Counter {
			advice = "; this bucket holds counters, so use starling counter, Client.Counter or the /counters route"
		}
	}
	return invalidArgument("bucket %s is not linearizable; %s require a bucket created with --conflict linearizable%s",
		rpcerr.QuoteTruncated(w.bucket.Name), feature, advice)
}

// conditionalWriteRejections maps each cause of a rejected conditional write to the reason and
// message that the client receives.
var conditionalWriteRejections = [...]struct {
	reason pb.Reason
	text   string
}{
	coordinator.ConditionFalse: {pb.Reason_REASON_PRECONDITION_FAILED, "write condition not met"},
	coordinator.StaleFencingToken: {pb.Reason_REASON_STALE_TOKEN,
		"stale fencing token: the item was written under a newer lease"},
	coordinator.NotANumber: {pb.Reason_REASON_PRECONDITION_FAILED, "the item's value is not a 64-bit integer"},
	coordinator.IncrementOverflow: {pb.Reason_REASON_PRECONDITION_FAILED,
		"the new number overflows a 64-bit integer: the value must be between " +
			strconv.FormatInt(math.MinInt64, 10) + " and " + strconv.FormatInt(math.MaxInt64, 10)},
	coordinator.PreviouslyRefused: {pb.Reason_REASON_PRECONDITION_FAILED,
		"write condition not met on an earlier attempt of this request"},
	coordinator.LeaseReleased: {pb.Reason_REASON_STALE_TOKEN,
		"this holder has released the lease: use a new ID for each acquisition"},
	coordinator.NothingToPatch: {pb.Reason_REASON_PRECONDITION_FAILED,
		"the item has no value, and the patch does not ask to create it"},
	coordinator.NotJSON: {pb.Reason_REASON_PRECONDITION_FAILED,
		"the item's value is not JSON in UTF-8, or has a patched field twice"},
}

// startLinearizableWrite runs a Put or Delete in a linearizable bucket as a conditional write, on
// the condition that the item has not changed since the request's causal context was read. A request
// with a client-supplied ID is a possible retry, unless it declares a first attempt.
func (s *Service) startLinearizableWrite(
	ctx context.Context, m *pb.ChangeRequest, context []byte, attempt pb.Attempt, done func(*pb.PutResponse, error),
) {
	if len(context) > 0 && !bytes.Equal(context, wildcardContext) {
		m.Condition = &pb.Condition{Is: &pb.Condition_Context{Context: context}}
	}
	m.Again = len(m.GetRequestId()) > 0 && attempt != pb.Attempt_ATTEMPT_FIRST // Again is the API's retry flag
	s.startConditionalWrite(ctx, m, func(resp *pb.ChangeResponse, err error) {
		switch {
		case err != nil:
			done(nil, err)
		case resp.GetRefused() != 0:
			done(nil, &rpcerr.Fault{
				Code: codes.FailedPrecondition, Reason: resp.GetRefused(),
				Message: "the request's causal context is stale because the item has been modified; read the item again",
			})
		default:
			done(changeToPutResponse(resp), nil)
		}
	})
}

// changeToPutResponse converts the response of a successful conditional write to a PutResponse.
func changeToPutResponse(resp *pb.ChangeResponse) *pb.PutResponse {
	return &pb.PutResponse{
		Dot: resp.GetDot(), Context: resp.GetContext(), Acknowledged: resp.GetAcknowledged(), Versions: 1,
		Repeated: resp.GetRepeated(), ExpiresAtMs: resp.GetExpiresAtMs(), Explain: resp.GetExplain(),
	}
}

// isLinearizable reports whether bucket is linearizable. It ignores lookup errors, which request
// validation reports later.
func (s *Service) isLinearizable(ctx context.Context, bucket string) bool {
	b, err := s.buckets.Bucket(ctx, bucket)
	return err == nil && b.Policy == causal.Linear
}

// normalizeLinearizableLevel validates and normalizes a consistency level. Linearizable buckets
// require a majority, except that a read may use R=1 and accept a stale value or a proposal that
// never commits. For other buckets it returns level unchanged.
func normalizeLinearizableLevel(b *metadata.Bucket, level int, forRead bool) (int, error) {
	switch {
	case b.Policy != causal.Linear, level == ring.Majority, level == 1 && forRead && b.N > 1:
		return level, nil
	case level == ring.RequiredResponses(ring.Majority, b.N):
		return ring.Majority, nil
	case forRead:
		return 0, rpcerr.Invalid(pb.Reason_REASON_INVALID_CONSISTENCY,
			"bucket %s is linearizable: R must be \"quorum\" (or \"one\", which allows stale reads)",
			rpcerr.QuoteTruncated(b.Name))
	}
	return 0, rpcerr.Invalid(pb.Reason_REASON_INVALID_CONSISTENCY,
		"bucket %s is linearizable: W must be \"quorum\"", rpcerr.QuoteTruncated(b.Name))
}
