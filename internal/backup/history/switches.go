package history

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// listSwitches returns the switch notes in a cluster's folder.
func listSwitches(ctx context.Context, s *store.Store, k archive.Key) (switches []archive.Switch, err error) {
	for entry, err := range s.List(ctx, archive.SwitchPrefix, "") {
		if err != nil {
			return nil, err
		}
		if sw, ok := k.ParseSwitchName(entry.Name); ok {
			switches = append(switches, sw)
		}
	}
	return switches, nil
}

// PrecedesSwitch reports whether a missing object may have gone to another archive, given when it was
// written and the times that it affects.
func (h *History) PrecedesSwitch(writtenAt causal.HLC, affected archive.Span) bool {
	return precedesAny(h.clusterSwitches(), writtenAt, affected)
}

// maxSwitchSpread is the longest expected time between the live members' notes of one switch.
const maxSwitchSpread = 5 * time.Minute

// clusterSwitches returns the notes that can explain the missing objects of any node. It omits those of
// nodes that returned long after a switch, which would excuse every loss during their absence.
func (h *History) clusterSwitches() []archive.Switch {
	return slices.DeleteFunc(slices.Clone(h.switches), func(sw archive.Switch) bool {
		return slices.ContainsFunc(h.switches, func(first archive.Switch) bool {
			return sw.Span.From < first.Span.End && sw.Span.End.Time().Sub(first.Span.End.Time()) > maxSwitchSpread
		})
	})
}

func precedesAny(switches []archive.Switch, writtenAt causal.HLC, affected archive.Span) bool {
	return slices.ContainsFunc(switches, func(sw archive.Switch) bool {
		return !sw.WasEmptied && writtenAt <= sw.Span.End && sw.Span.From < affected.End
	})
}

// nodeSwitches returns the notes that can explain the missing objects of one node. The node's own notes
// take priority, because the note of a peer that was down for long spans all of that time.
func (h *History) nodeSwitches(node [16]byte) []archive.Switch {
	switches := slices.DeleteFunc(slices.Clone(h.switches), func(sw archive.Switch) bool { return sw.Node != node })
	if len(switches) == 0 {
		return h.clusterSwitches() // the node may have failed before it wrote a note
	}
	return switches
}

// markSwitched sets PrecedesSwitch in the gaps of a node's log, and returns them.
func (h *History) markSwitched(node [16]byte, gaps []Gap) []Gap {
	switches := h.nodeSwitches(node)
	for i, g := range gaps {
		gaps[i].PrecedesSwitch = precedesAny(switches, g.Span.End, g.Span)
	}
	return gaps
}

// switchGaps returns a Gap for each node whose log began in another archive. A log that starts with a
// process's first object could otherwise pass for that of a new member.
func (h *History) switchGaps() (out []Gap) {
	for _, sw := range h.switches {
		if l := h.findNodeLog(sw.Node); l != nil && l.start() <= sw.Span.End {
			cause := "the node used another archive"
			if sw.WasEmptied {
				cause = "the archive was emptied"
			}
			out = append(out, Gap{
				Description: fmt.Sprintf("log/%x: %s", sw.Node, cause),
				Span:        archive.Span{From: sw.Span.From, End: l.start()}, PrecedesSwitch: !sw.WasEmptied,
			})
		}
	}
	return out
}

// LogSentElsewhere returns the periods after since for which a cluster's folder lacks a node's log
// because the node used another archive.
func LogSentElsewhere(
	ctx context.Context, s *store.Store, k archive.Key, node [16]byte, since causal.HLC,
) (archive.Spans, error) {
	switches, err := listSwitches(ctx, s, k)
	var away, present []archive.Span
	for _, sw := range switches {
		if sw.Node == node && sw.Span.End > since {
			away = append(away, archive.Span{From: max(since, sw.Span.From), End: sw.Span.End})
		}
	}
	if len(away) == 0 {
		return nil, err
	}
	names, err := logsSince(ctx, s, node, since)
	for _, n := range names {
		present = append(present, archive.Span{From: n.From, End: n.End})
	}
	return archive.Union(away...).Subtract(archive.Union(present...)), err
}
