package kv

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// explainer converts coordinator traces for clients, the slow request log and distributed tracing.
type explainer struct {
	cluster Cluster
	gate    *admission.Gate
}

// recordTrace attaches a redacted copy of the coordinator's trace to the call if slow-request
// reporting or tracing needs it. It returns the full trace if the client requested it, and nil
// otherwise. t may be nil.
func (e explainer) recordTrace(ctx context.Context, t *coordinator.Trace, requested bool) *pb.Explain {
	if t == nil {
		return nil
	}
	if e.gate.WantsExplain(ctx, t.Duration) {
		admission.RecordExplain(ctx, redactExplain(e.traceToProto(t)))
	}
	if !requested {
		return nil
	}
	return e.traceToProto(t)
}

// unredactedOutcomes lists the values of ReplicaTrace.Outcome that cannot contain a key, so
// redactExplain keeps them. It also keeps the names of pb.Reason values.
var unredactedOutcomes = []string{"ok", "pending", outcomeConnectionLost, outcomeUnreachable, outcomeTimeout}

// redactExplain removes the details that only the requesting client may see: versions, and error
// text, which may contain a key. It modifies x in place and returns it.
func redactExplain(x *pb.Explain) *pb.Explain {
	for _, m := range x.GetReplicas() {
		m.Versions = nil
		if _, reason := pb.Reason_value["REASON_"+m.GetOutcome()]; !reason &&
			!slices.Contains(unredactedOutcomes, m.GetOutcome()) {
			m.Outcome = rpcerr.ReasonName(pb.Reason_REASON_INTERNAL)
		}
	}
	return x
}

// traceToProto converts a coordinator trace to its protobuf form, resolving node ids to names.
func (e explainer) traceToProto(t *coordinator.Trace) *pb.Explain {
	self := e.cluster.Self()
	out := &pb.Explain{
		CoordinatorId: self[:], Coordinator: e.cluster.Name(self), Token: uint64(t.Token),
		Partition: uint32(t.Partition), Epoch: t.Epoch,
		N: uint32(t.N), Required: uint32(t.Required), Received: uint32(t.Received),
		Mode:       pb.QuorumMode_QUORUM_MODE_SLOPPY,
		DurationUs: uint64(t.Duration.Microseconds()),
	}
	if t.Strict {
		out.Mode = pb.QuorumMode_QUORUM_MODE_STRICT
	}
	for _, m := range t.Messages {
		out.Replicas = append(out.Replicas, e.replicaTrace(m))
	}
	return out
}

// replicaTrace converts the trace of one request from the coordinator to a replica to protobuf.
func (e explainer) replicaTrace(m coordinator.TraceMessage) *pb.ReplicaTrace {
	out := &pb.ReplicaTrace{
		NodeId: m.Node[:], Node: e.cluster.Name(m.Node), Zone: e.cluster.Zone(m.Node), Fallback: m.Fallback,
		Hedged: m.Hedged, Action: m.Action,
		AskedUs: uint64(m.SentAfter.Microseconds()), Repaired: m.Repaired, Outcome: "pending",
	}
	if !m.HintFor.IsZero() {
		out.HintFor = e.cluster.Name(m.HintFor)
	}
	if m.AnsweredAfter > 0 {
		out.AnsweredUs = uint64(max(m.AnsweredAfter, time.Microsecond).Microseconds())
		out.Outcome = "ok"
	}
	if m.Err != nil {
		out.Outcome = outcomeText(m.Err)
	}
	for _, d := range m.Versions {
		out.Versions = append(out.Versions, dotProto(d))
	}
	return out
}

// Outcomes that outcomeText returns for a replica that did not reply.
const (
	outcomeConnectionLost = "connection lost"
	outcomeUnreachable    = "unreachable"
	outcomeTimeout        = "no answer in time"
)

// outcomeText returns a short description of why a request to a replica failed.
func outcomeText(err error) string {
	if connErr, ok := errors.AsType[*transport.UnreachableError](err); ok {
		if connErr.Sent {
			return outcomeConnectionLost
		}
		return outcomeUnreachable
	}
	if _, ok := errors.AsType[*transport.ExpiredError](err); ok {
		return outcomeTimeout
	}
	if f := rpcerr.From(err); f.Reason != pb.Reason_REASON_INTERNAL {
		return rpcerr.ReasonName(f.Reason)
	}
	return err.Error()
}
