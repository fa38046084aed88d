package tracing

import (
	"encoding/binary"
	"fmt"
	"time"

	commonv1 "go.opentelemetry.io/proto/slim/otlp/common/v1"
	resourcev1 "go.opentelemetry.io/proto/slim/otlp/resource/v1"
	tracev1 "go.opentelemetry.io/proto/slim/otlp/trace/v1"
)

// resource returns the OTLP resource that identifies this node.
func (e *Exporter) resource() *resourcev1.Resource {
	return &resourcev1.Resource{Attributes: []*commonv1.KeyValue{
		stringAttr("service.name", "starling"), stringAttr("service.namespace", e.Cluster),
		stringAttr("service.instance.id", e.Node), stringAttr("service.version", e.Version),
	}}
}

func instrumentationScope(version string) *commonv1.InstrumentationScope {
	return &commonv1.InstrumentationScope{Name: "github.com/starling-db/starling/node", Version: version}
}

func stringAttr(key, value string) *commonv1.KeyValue {
	return &commonv1.KeyValue{Key: key,
		Value: &commonv1.AnyValue{Value: &commonv1.AnyValue_StringValue{StringValue: value}}}
}

// buildSpans returns a request's root span and the spans for its memory quota wait, its
// coordination and each replica request. newID generates random IDs.
func buildSpans(r tracedRequest, newID func() uint64) []*tracev1.Span {
	var trace, caller []byte
	if r.parent.IsSampled() {
		traceID, spanID := r.parent.TraceID(), r.parent.SpanID()
		trace, caller = traceID[:], spanID[:]
	} else {
		trace = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, newID()), newID()|1)
	}
	start := r.endTime.Add(-durationFromMicros(r.GetDurationUs()))
	// from and to are offsets from the start of the request, in microseconds.
	span := func(
		parentID []byte, kind tracev1.Span_SpanKind, name string, from, to uint64, attributes ...*commonv1.KeyValue,
	) *tracev1.Span {
		return &tracev1.Span{
			TraceId: trace, SpanId: binary.BigEndian.AppendUint64(nil, newID()|1), ParentSpanId: parentID,
			Name: name, Kind: kind, Attributes: attributes,
			StartTimeUnixNano: uint64(start.Add(durationFromMicros(from)).UnixNano()),
			EndTimeUnixNano:   uint64(start.Add(durationFromMicros(max(from, to))).UnixNano()),
		}
	}
	root := span(caller, tracev1.Span_SPAN_KIND_SERVER, r.GetOp()+" "+r.GetBucket(), 0, r.GetDurationUs(),
		stringAttr("db.system.name", "starling"), stringAttr("db.operation.name", r.GetOp()),
		stringAttr("db.collection.name", r.GetBucket()))
	if r.GetToken() != 0 {
		root.Attributes = append(root.Attributes, stringAttr("starling.token", fmt.Sprintf("%016x", r.GetToken())))
	}
	setStatus(root, r.GetOutcome())
	out := []*tracev1.Span{root}
	if r.GetRoomUs() > 0 {
		out = append(out, span(root.SpanId, tracev1.Span_SPAN_KIND_INTERNAL, "wait for memory quota", 0,
			min(r.GetRoomUs(), r.GetDurationUs())))
	}
	if r.GetExplain() == nil {
		return out
	}
	explain, from := r.GetExplain(), r.GetCoordinatedUs()
	coordination := span(root.SpanId, tracev1.Span_SPAN_KIND_INTERNAL, "coordinate", from,
		from+explain.GetDurationUs(), stringAttr("starling.node", explain.GetCoordinator()))
	out = append(out, coordination)
	for _, m := range explain.GetReplicas() {
		until := m.GetAnsweredUs()
		if until == 0 {
			until = explain.GetDurationUs()
		}
		replica := span(coordination.SpanId, tracev1.Span_SPAN_KIND_CLIENT, m.GetAction()+" "+m.GetNode(),
			from+m.GetAskedUs(), from+until,
			stringAttr("starling.node", m.GetNode()), stringAttr("starling.zone", m.GetZone()),
			stringAttr("starling.outcome", m.GetOutcome()))
		if m.GetOutcome() != "pending" {
			setStatus(replica, m.GetOutcome())
		}
		out = append(out, replica)
	}
	return out
}

// setStatus marks a span as failed unless outcome is "ok".
func setStatus(s *tracev1.Span, outcome string) {
	if outcome != "ok" {
		s.Status = &tracev1.Status{Code: tracev1.Status_STATUS_CODE_ERROR, Message: outcome}
		s.Attributes = append(s.Attributes, stringAttr("error.type", outcome))
	}
}

func durationFromMicros(us uint64) time.Duration { return time.Duration(us) * time.Microsecond }
