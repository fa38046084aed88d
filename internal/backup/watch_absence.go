package backup

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

const (
	// maxAbsences bounds an absenceLog, which every ping carries.
	maxAbsences = 64
	// absenceRetention is how long an absence is remembered after its end. No feed can start in it by then.
	absenceRetention = watchRetention + time.Hour

	absenceLogFormat     = 1
	absenceLogHeaderSize = 1 + 8
	absenceSize          = 16 + 8 + 8
)

// absence is a period (from, until] that the archive frontier crossed without a node's log. The node
// may have been cut off rather than dead, so a checkpoint in this period vouches for the node's changes
// only up to from.
type absence struct {
	node        ring.NodeID // the zero ID stands for all nodes
	from, until causal.HLC
}

func (a absence) appliesTo(id ring.NodeID) bool { return a.node == id || a.node.IsZero() }

func (a absence) includes(t causal.HLC) bool { return a.from < t && t <= a.until }

func (a absence) contains(b absence) bool {
	return a.appliesTo(b.node) && a.from <= b.from && b.until <= a.until
}

func (a absence) compare(b absence) int {
	return cmp.Or(a.node.Compare(b.node), cmp.Compare(a.from, b.from))
}

// absenceLog lists the recent absences. Members exchange their logs and keep the union. An absence
// that is too long only makes feeds repeat events. Values are immutable.
type absenceLog struct {
	// frontier is the time up to which the list is complete, or 0 if recording has not begun.
	frontier causal.HLC
	absences []absence // sorted; those of one node neither overlap nor adjoin
}

// rewind returns the time up to which a checkpoint vouches for a node's changes.
func (l absenceLog) rewind(id ring.NodeID, checkpoint causal.HLC) causal.HLC {
	start := checkpoint
	for _, a := range l.absences {
		if a.appliesTo(id) && a.includes(checkpoint) {
			start = min(start, a.from)
		}
	}
	return start
}

func (l absenceLog) isAbsent(id ring.NodeID, at causal.HLC) bool { return l.rewind(id, at) < at }

// anyEndsBetween reports whether a checkpoint that moves between two times passes the end of an absence.
func (l absenceLog) anyEndsBetween(from, to causal.HLC) bool {
	return slices.ContainsFunc(l.absences, func(a absence) bool { return from <= a.until && a.until < to })
}

// knownUntil returns the time up to which l contains a.
func (l absenceLog) knownUntil(a absence) causal.HLC {
	until := a.from
	for _, known := range l.absences {
		if known.appliesTo(a.node) && known.from <= a.from {
			until = max(until, known.until)
		}
	}
	return until
}

// advance returns the log after the frontier has moved without the given nodes.
func (l absenceLog) advance(frontier causal.HLC, absent []ring.NodeID) absenceLog {
	next := absenceLog{frontier: frontier}
	if l.frontier != 0 && frontier > l.frontier {
		for _, id := range absent {
			next.absences = append(next.absences, absence{id, l.rewind(id, l.frontier), frontier})
		}
	}
	return l.merge(next)
}

// merge returns the union of two logs, without the absences that have expired.
func (l absenceLog) merge(other absenceLog) absenceLog {
	frontier := max(l.frontier, other.frontier)
	all := coalesceAbsences(slices.DeleteFunc(slices.Concat(l.absences, other.absences), func(a absence) bool {
		return frontier.Time().Sub(a.until.Time()) > absenceRetention
	}))
	for len(all) > maxAbsences {
		all = coalesceAbsences(append(all, shortestCover(all)))
	}
	return absenceLog{frontier, all}
}

// coalesceAbsences sorts absences, joins those of one node that touch, and omits the redundant ones.
func coalesceAbsences(all []absence) (out []absence) {
	slices.SortFunc(all, absence.compare)
	for _, a := range all {
		switch last := len(out) - 1; {
		case last >= 0 && out[last].node == a.node && a.from <= out[last].until:
			out[last].until = max(out[last].until, a.until)
		case !slices.ContainsFunc(out, func(kept absence) bool { return kept.contains(a) }):
			out = append(out, a)
		}
	}
	return out
}

// shortestCover returns the shortest absence that contains two of the given ones.
func shortestCover(all []absence) absence {
	best := absence{until: causal.MaxHLC}
	for i, a := range all {
		for _, b := range all[:i] {
			cover := absence{from: min(a.from, b.from), until: max(a.until, b.until)}
			if a.node == b.node {
				cover.node = a.node
			}
			if cover.until-cover.from < best.until-best.from {
				best = cover
			}
		}
	}
	return best
}

// append appends the encoded log to dst.
//
//	format(1) frontier(8) (node(16) from(8) until(8))*
func (l absenceLog) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, absenceLogFormat), uint64(l.frontier))
	for _, a := range l.absences {
		dst = append(dst, a.node[:]...)
		dst = binary.BigEndian.AppendUint64(dst, uint64(a.from))
		dst = binary.BigEndian.AppendUint64(dst, uint64(a.until))
	}
	return dst
}

var errMalformedAbsences = errors.New("the change feed's list of absent nodes is malformed")

func decodeAbsenceLog(b []byte) (absenceLog, error) {
	size := len(b) - absenceLogHeaderSize
	if size < 0 || size%absenceSize != 0 || size > maxAbsences*absenceSize || b[0] != absenceLogFormat {
		return absenceLog{}, errMalformedAbsences
	}
	timeAt := func(b []byte) causal.HLC { return causal.HLC(binary.BigEndian.Uint64(b)) }
	l := absenceLog{frontier: timeAt(b[1:])}
	for entry := range slices.Chunk(b[absenceLogHeaderSize:], absenceSize) {
		a := absence{ring.NodeID(entry), timeAt(entry[16:]), timeAt(entry[24:])}
		if a.from >= a.until || a.until > l.frontier {
			return absenceLog{}, errMalformedAbsences
		}
		l.absences = append(l.absences, a)
	}
	if !slices.Equal(l.absences, coalesceAbsences(slices.Clone(l.absences))) {
		return absenceLog{}, errMalformedAbsences
	}
	return l, nil
}
