package activity

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/membership"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxEvents limits the events in each of a Recorder's buffers and in a merged response.
// maxMessageBytes limits the text of one event.
const (
	maxEvents       = 100
	maxMessageBytes = 400
)

// Events returns the events that concern the named node, or all events if node is empty, oldest
// first. The caller must not modify the events.
func (r *Recorder) Events(node string) []*pb.NodeEvent {
	r.mu.Lock()
	defer r.mu.Unlock()
	events := slices.DeleteFunc(slices.Concat(r.events, r.peerEvents), func(e *pb.NodeEvent) bool {
		return node != "" && e.GetNode() != node
	})
	slices.SortStableFunc(events, func(a, b *pb.NodeEvent) int { return cmp.Compare(a.GetTimeMs(), b.GetTimeMs()) })
	return events
}

// RecordPeerState records that a peer died, left or came back. It ignores the Suspect state, which
// is frequent under load. It also ignores the discovery of live peers at startup. Calls must not be
// concurrent.
func (r *Recorder) RecordPeerState(peer string, state membership.State) {
	switch state {
	case membership.Dead:
		r.recordEvent(peer, "marked dead by "+r.node, true)
	case membership.Left:
		r.recordEvent(peer, "shut down", true)
	case membership.Alive:
		if earlier := r.Events(peer); len(earlier) > 0 && earlier[len(earlier)-1].GetWarning() {
			r.recordEvent(peer, "reachable again from "+r.node, false)
		}
	case membership.Suspect:
	}
}

// recordStateChange records the differences between two consecutive states of this node. It ignores
// changes to the text of a problem, which may contain measurements.
func (r *Recorder) recordStateChange(before, after State) {
	switch {
	case before.UnavailableReason == "" && after.UnavailableReason != "":
		r.recordEvent(r.node, "degraded: "+after.UnavailableReason, true)
	case before.UnavailableReason != "" && after.UnavailableReason == "":
		r.recordEvent(r.node, "recovered", false)
	}
	if !after.CertificateExpires.Equal(before.CertificateExpires) {
		r.recordEvent(r.node,
			"loaded a new certificate, valid until "+after.CertificateExpires.UTC().Format(time.DateOnly), false)
	}
}

func (r *Recorder) recordEvent(node, message string, warning bool) {
	e := &pb.NodeEvent{TimeMs: r.now().UnixMilli(), Node: node, Message: boundedText(message), Warning: warning}
	r.mu.Lock()
	defer r.mu.Unlock()
	buffer := &r.events
	if node != r.node {
		buffer = &r.peerEvents
	}
	*buffer = appendBounded(*buffer, e)
}

// appendBounded appends e to a buffer, and evicts the oldest event if the buffer has maxEvents.
func appendBounded[E any](buffer []E, e E) []E {
	if len(buffer) == maxEvents {
		buffer = slices.Delete(buffer, 0, 1)
	}
	return append(buffer, e)
}

// boundedText truncates text to about maxMessageBytes.
func boundedText(text string) string {
	if len(text) > maxMessageBytes {
		text = text[:maxMessageBytes] + "..."
	}
	return strings.ToValidUTF8(text, "") // protobuf rejects invalid strings
}
