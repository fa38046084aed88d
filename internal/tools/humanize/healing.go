package humanize

import (
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
)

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

// RingNote describes self-healing or a rebalance.
type RingNote struct {
	Text, Remedy string
	Blocked      bool
}

// String returns the text, and the remedy on a second line.
func (n RingNote) String() string {
	if n.Remedy == "" {
		return n.Text
	}
	return n.Text + "\nRemedy: " + n.Remedy
}

// RingNotes returns the SelfHealingActivity and the BlockedRebalance, if there are any.
func RingNotes(s *client.Status) (notes []RingNote) {
	h := s.SelfHealing
	if text := SelfHealingActivity(h); text != "" {
		notes = append(notes, RingNote{text, Printable([]byte(h.Remedy)), h.State == client.SelfHealingBlocked})
	}
	if b := s.BlockedRebalance; b != nil && (h == nil || h.Detail != b.Detail) {
		notes = append(notes, BlockedRebalance(b))
	}
	return notes
}

// BlockedRebalance describes a rebalance that makes no progress.
func BlockedRebalance(b *client.BlockedRebalance) RingNote {
	return RingNote{"the rebalance is blocked: " + Printable([]byte(b.Detail)), Printable([]byte(b.Remedy)), true}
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

// HealingObstacle is one reason why self-healing could not act on the failure of some members.
type HealingObstacle struct {
	Reason, Text string
	Members      []string
}

// HealingObstacles groups the blocked outcomes of a forecast, which may be nil, by their reason. It omits what h
// already reports: its blocking buckets, and everything while it is blocked or acting.
func HealingObstacles(h *client.SelfHealing, f *client.HealingForecast) (obstacles []HealingObstacle) {
	if f == nil || h.State == client.SelfHealingBlocked || h.State == client.SelfHealingActive {
		return nil
	}
	for _, o := range f.Outcomes {
		if o.State != client.SelfHealingBlocked || o.Reason == "data_loss" && len(h.BlockingBuckets) > 0 {
			continue
		}
		if i := slices.IndexFunc(obstacles, func(other HealingObstacle) bool { return other.Reason == o.Reason }); i >= 0 {
			obstacles[i].Members = append(obstacles[i].Members, o.Members...)
		} else {
			obstacles = append(obstacles, HealingObstacle{o.Reason, Printable([]byte(o.Detail)), slices.Clone(o.Members)})
		}
	}
	for i, o := range obstacles {
		names := strings.Join(PrintableNames(o.Members), ", ")
		condition := "if " + names + " failed"
		if len(h.Dead) > 0 {
			condition = "on the failure of " + names
		} else if len(o.Members) > 1 {
			condition = "if one of " + names + " failed"
		}
		obstacles[i].Text = "self-healing could not act " + condition + ": " + o.Text
	}
	return obstacles
}
