package humanize

import "github.com/starling-db/starling/client"

// SelfHealingActivity describes what self-healing is waiting for or doing. It returns "" if h is nil, or
// if self-healing is off, idle or in an unknown state.
func SelfHealingActivity(h *client.SelfHealing) string {
	if h == nil {
		return ""
	}
	detail := Printable([]byte(h.Detail))
	switch h.State {
	case client.SelfHealingWaiting:
		return "self-healing is waiting: " + detail
	case client.SelfHealingBlocked:
		return "self-healing is blocked: " + detail
	case client.SelfHealingActive:
		return "self-healing is changing the ring: " + detail
	}
	return ""
}

// RingEventKind names the kind of an event, and marks the events of self-healing.
func RingEventKind(e client.RingEvent) string {
	if e.Automatic {
		return e.Kind.String() + " (automatic)"
	}
	return e.Kind.String()
}

// PrintableNames applies Printable to each name.
func PrintableNames(names []string) []string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = Printable([]byte(name))
	}
	return out
}
