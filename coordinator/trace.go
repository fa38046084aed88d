package coordinator

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// Trace describes the messages of one request. Message times are offsets from its start.
type Trace struct {
	Duration  time.Duration
	Token     ring.Token // position of the requested data on the ring
	Partition int        // ring partition number
	Epoch     uint64     // ring epoch with which the request was routed
	N         int        // replication factor
	Required  int        // answers needed for a quorum
	Received  int        // answers that counted toward the quorum
	Strict    bool       // fallbacks were excluded from the quorum
	Messages  []TraceMessage
}

// TraceMessage describes one message to a replica and its outcome.
type TraceMessage struct {
	Node          ring.NodeID
	Fallback      bool          // Node is a fallback rather than an owner
	HintFor       ring.NodeID   // the owner that the fallback substitutes for
	Hedged        bool          // the read was sent because another replica was slow
	Action        string        // "read", "digest", "range", "write", "relay", "write-back", "prepare", "accept"
	SentAfter     time.Duration // time from the start of the request until the message was sent
	AnsweredAfter time.Duration // zero if no answer arrived before the reply
	Err           error
	Versions      []causal.Dot // versions sent or returned; set only if the request had Explain set
	Repaired      bool         // the replica was stale and was sent a read repair
}

// traceRecorder records a request's messages until the client has its reply. Slow requests are
// reported with a trace, and any request may turn out to be slow, so every request records its
// messages. To keep this cheap, the recorder is embedded in the request's state and reads the clock
// once per message and once per answer.
type traceRecorder struct {
	start      time.Time
	entries    []traceEntry
	entriesBuf [6]traceEntry // inline storage for entries; enough for most requests
	// explain reports that the caller requested a trace. Only in that case does versions[i] hold
	// the versions carried by entries[i].
	explain  bool
	versions [][]causal.Dot
	closed   bool // the reply was sent; later events are ignored
}

// traceEntry is the compact form of a TraceMessage. Its replicaIndex and ownerIndex fields are
// indexes into the request's list of nodes.
type traceEntry struct {
	sentMicros, answeredMicros uint32 // offsets from the start; answeredMicros is 0 until answered
	replicaIndex               uint8  // the node that received the message
	ownerIndex                 uint8  // the owner that a fallback substitutes for
	failureIndex               uint8  // 1-based index into the request's list of replica errors; 0 if none
	action                     traceAction
	hedged                     bool // the read was sent because another replica was slow
	repaired                   bool // the replica was stale and was sent a read repair
}

// traceAction is the kind of message that a trace entry describes.
type traceAction uint8

const (
	actionRead traceAction = iota
	actionDigest
	actionRange
	actionWrite
	actionRelay
	actionWriteBack
	actionPrepare
	actionAccept
)

var actionNames = [...]string{
	actionRead: "read", actionDigest: "digest", actionRange: "range", actionWrite: "write",
	actionRelay: "relay", actionWriteBack: "write-back", actionPrepare: "prepare", actionAccept: "accept",
}

func (r *traceRecorder) elapsedMicros() uint32 { return uint32(time.Since(r.start).Microseconds()) }

// microsUntil returns the offset of t for a traceEntry. It is never 0, which means "not yet".
func (r *traceRecorder) microsUntil(t time.Time) uint32 {
	return max(uint32(t.Sub(r.start).Microseconds()), 1)
}

// recordSend records a message and returns the index of its entry, which recordAnswer takes as its
// handle. Once the client has its reply, recordSend records nothing and returns -1. Times that are
// already set in m are kept.
func (r *traceRecorder) recordSend(m traceEntry) int {
	if r.closed {
		return -1
	}
	if r.entries == nil {
		r.entries = r.entriesBuf[:0]
	}
	if m.sentMicros == 0 {
		m.sentMicros = r.elapsedMicros()
	}
	r.entries = append(r.entries, m)
	return len(r.entries) - 1
}

// recordAnswer records the answer to a message. handle is the result of recordSend. cause is a
// 1-based index into the request's list of replica errors, or 0 on success.
func (r *traceRecorder) recordAnswer(handle, cause int) {
	if r.closed || handle < 0 {
		return
	}
	m := &r.entries[handle]
	if m.answeredMicros == 0 {
		m.answeredMicros = max(r.elapsedMicros(), 1)
	}
	m.failureIndex = uint8(min(cause, 255))
}

// recordVersions records the versions that a message or its answer carried.
func (r *traceRecorder) recordVersions(handle int, versions []causal.Dot) {
	if r.closed || handle < 0 {
		return
	}
	for len(r.versions) <= handle {
		r.versions = append(r.versions, nil)
	}
	r.versions[handle] = versions
}

// markRepaired notes in a replica's latest trace entry that the replica was stale and is being
// repaired.
func (r *traceRecorder) markRepaired(replica int) {
	if r.closed {
		return
	}
	for i := len(r.entries) - 1; i >= 0; i-- {
		if int(r.entries[i].replicaIndex) == replica {
			r.entries[i].repaired = true
			return
		}
	}
}

// finish stops recording. It returns a trace if the caller or Admission.WantsExplain wants one, and
// nil otherwise. The last argument is a function that maps a trace entry to the node that received
// the message.
func (r *traceRecorder) finish(
	ctx context.Context, c *Coordinator, pl *placement, strict bool, count quorum.Count, causes []NodeFailure,
	to func(traceEntry) (node, hintFor ring.NodeID, fallback bool),
) *Trace {
	r.closed = true
	elapsed := time.Since(r.start)
	if !r.explain && !c.admission.WantsExplain(ctx, elapsed) {
		return nil
	}
	t := &Trace{
		Duration: elapsed, Token: pl.token, Partition: pl.partition, Epoch: pl.epoch.Number, N: pl.n, Strict: strict,
		Required: count.Required, Received: count.Received, Messages: make([]TraceMessage, len(r.entries)),
	}
	for i, m := range r.entries {
		out := &t.Messages[i]
		out.Node, out.HintFor, out.Fallback = to(m)
		out.Action, out.Hedged, out.Repaired = actionNames[m.action], m.hedged, m.repaired
		out.SentAfter, out.AnsweredAfter = time.Duration(m.sentMicros)*time.Microsecond, time.Duration(
			m.answeredMicros,
		)*time.Microsecond
		if m.failureIndex > 0 {
			out.Err = causes[m.failureIndex-1].Err
		}
		if i < len(r.versions) {
			out.Versions = r.versions[i]
		}
	}
	return t
}

// versionDots returns the dot (unique ID) of each version in s.
func versionDots(s causal.State) []causal.Dot {
	out := make([]causal.Dot, len(s.Versions))
	for i := range s.Versions {
		out[i] = s.Versions[i].Dot
	}
	return out
}
