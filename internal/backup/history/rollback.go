package history

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// This file detects lost log objects when a disk rollback hides the loss.
//
// When a server process starts, its first log segment reaches back to the last upload that its disk
// records. After a disk rollback, that record is too old. The first segment then covers a period
// that the previous process had already archived, but lacks the changes of that period. If the
// previous process's last objects are lost, the log still looks contiguous. Overlapping logs do not
// prove a loss either, because an ordinary crash also causes overlap.
//
// The peers' log headers reveal the loss, because they report how far the node had uploaded.
// Suppose that a reported time lies strictly inside the first segment of a process. A process
// uploads whole segments, so the report must refer to an earlier process. The log of that earlier
// process must therefore reach the reported time.
//
// In older releases, a peer also reports progress for a starting process that has not uploaded
// anything yet, so a report does not prove an upload. This check therefore applies only if neither
// the peer nor the new process ran such a release. An older release is recognized by the empty
// Metadata field in its log headers.

// maxInitialLogObjects limits how many log objects of a server process readInitialSegments examines to
// find the first segment that the process wrote itself.
const maxInitialLogObjects = 8

// MaxRestartOverlap is a safety margin for quick restarts. The old process's last writes can have
// timestamps up to this long after the end of the new process's first segment. The end of that
// segment is rounded down to a whole second, the new process's HLC can lag, and the nodes' clocks
// differ.
const MaxRestartOverlap = 3 * time.Second

// downtime is a period in which a node seems to have uploaded nothing, judging by its log objects
// that are still in the archive.
type downtime struct {
	archive.Span
	log *nodeLog // log of the node that seems to have been down
	// prevIndex is the index in log.names of the last object from before the restart, or -1.
	prevIndex int
	// nextProcess is the ID of the server process that started after the downtime. Its first log
	// segments reach back in time to cover the downtime.
	nextProcess uint64
}

// contradictedBy reports whether a peer's log header shows that the node uploaded during the
// supposed downtime d. The arguments are the time up to which the node had uploaded according to
// the header, and the end time of the peer's log object.
//
// Headers from the last second of d or later are ignored. If release 0.4 or earlier wrote such a
// header, its time may be only the start time of a process that crashed before its first upload.
func (d downtime) contradictedBy(reported, headerEnd causal.HLC) bool {
	return d.From < reported && reported < d.End && headerEnd < d.End.Boundary()
}

// initialSegments sorts the segments of a log object by end time, and returns them up to and
// including the first one that the uploading process wrote itself. The segments before that one
// were left in the spool (the on-disk upload queue) by earlier processes.
func initialSegments(n archive.Name, segments []archive.Segment) []archive.Segment {
	slices.SortStableFunc(segments, func(a, b archive.Segment) int { return cmp.Compare(a.End, b.End) })
	if i := slices.IndexFunc(segments, func(s archive.Segment) bool { return isWrittenByUploader(n, s) }); i >= 0 {
		segments = segments[:i+1]
	}
	return slices.Clone(segments)
}

// isWrittenByUploader reports whether the segment s counts as written by the server process that uploaded
// the log object n, as opposed to an earlier process or a peer.
func isWrittenByUploader(n archive.Name, s archive.Segment) bool {
	return s.ProcessID == n.ProcessID || s.ProcessID == archive.OverflowProcessID
}

// readInitialSegments returns the first segments that the server process r uploaded. These are any
// segments that earlier processes left on disk, followed by the first segment that r wrote itself.
// The result is nil if the segments are unknown or r ran an older release. The probe callback
// requests that an object's header be added to h.sampledHeaders.
func (h *History) readInitialSegments(
	l *nodeLog, r processLogRange, probe func(archive.Name),
) (segments []archive.Segment) {
	first := l.names[r.first]
	last := l.names[h.lastReadableOfProcess(l, r)]
	if first.FirstSeqNum() != 1 {
		return nil
	}
	if probe(last); h.sampledHeaders[last] == nil || h.sampledHeaders[last].Metadata.At == 0 {
		return nil
	}
	next := uint64(1)
	for i, count := r.first, 0; i <= r.last && count < maxInitialLogObjects; i++ {
		n := l.names[i]
		if n.ProcessID != first.ProcessID {
			continue
		}
		if probe(n); h.sampledHeaders[n] == nil || n.FirstSeqNum() > next {
			return nil
		}
		segments = append(segments, h.sampledHeaders[n].Segments...)
		if len(segments) > 0 && isWrittenByUploader(n, segments[len(segments)-1]) {
			return segments
		}
		next, count = n.SeqNum+1, count+1
	}
	return nil
}

// lastReadableOfProcess returns the index in l.names of the last object of the process r that is
// not known to be damaged, or r.first if there is none.
func (h *History) lastReadableOfProcess(l *nodeLog, r processLogRange) int {
	i := r.last
	for i > r.first && (l.names[i].ProcessID != l.names[r.last].ProcessID || h.isLost(l.names[i])) {
		i--
	}
	return i
}

// findDowntimes returns, for each server process of a node, the period between the end of the
// earlier processes' logs and the start of that process. The probe callback requests that an
// object's header be added to h.sampledHeaders.
func (h *History) findDowntimes(l *nodeLog, probe func(archive.Name)) (out []downtime) {
	openings, starts := make([][]archive.Segment, len(l.processes)), make([]causal.HLC, len(l.processes))
	for i, r := range l.processes {
		openings[i], starts[i] = h.readInitialSegments(l, r, probe), l.names[r.first].From
		if n := len(openings[i]); n > 0 {
			starts[i] = openings[i][n-1].End
		}
	}
	for i, r := range l.processes {
		prev, coveredEnd := -1, causal.HLC(0)
		for j, other := range l.processes {
			if j != i && starts[j] <= starts[i] && other.last > prev {
				prev, coveredEnd = other.last, l.names[other.last].End
			}
		}
		for _, s := range openings[i] {
			if from := max(coveredEnd, s.From); from < s.End.Boundary() {
				out = append(out, downtime{archive.Span{From: from, End: s.End}, l, prev, l.names[r.first].ProcessID})
			}
			coveredEnd = max(coveredEnd, s.End)
		}
	}
	return out
}

// updateDowntimes recomputes h.downtimes, the periods in which nodes seem to have uploaded nothing.
// It returns the log objects whose headers must be read to verify those periods.
func (h *History) updateDowntimes() (out []archive.Name) {
	probe := func(n archive.Name) {
		if h.damageByObject[n] == nil {
			out = append(out, n)
		}
	}
	h.downtimes = nil
	if len(h.nodeLogs) < 2 {
		return nil
	}
	for i := range h.nodeLogs {
		h.downtimes = append(h.downtimes, h.findDowntimes(&h.nodeLogs[i], probe)...)
	}
	for _, d := range h.downtimes {
		if i := h.lastReadableIndex(d.log, d.prevIndex); i >= 0 {
			probe(d.log.names[i])
		}
		for i, count := 0, 0; i < len(h.nodeLogs) && count < maxSampledPeers; i++ {
			if peer := &h.nodeLogs[i]; peer != d.log && peer.start() < d.End && d.From < peer.end() {
				h.searchLastReport(d, h.objectsWithin(peer.node, d.Span), probe)
				count++
			}
		}
	}
	return out
}

// objectsWithin returns a node's undamaged objects that end within a period. It includes objects
// that were merged into a pack (a larger log object), because a pack keeps only the header of its
// last object.
func (h *History) objectsWithin(node [16]byte, period archive.Span) []archive.Name {
	after := func(t causal.HLC) int {
		return sort.Search(len(h.listedLogs), func(i int) bool {
			n := h.listedLogs[i]
			return cmp.Or(slices.Compare(n.Node[:], node[:]), cmp.Compare(n.End, t)) > 0
		})
	}
	names := slices.Clone(h.listedLogs[after(period.From):after(period.End)])
	return slices.DeleteFunc(names, func(n archive.Name) bool {
		return h.isLost(n) || n.End >= period.End.Boundary()
	})
}

// searchLastReport finds out how far a node had uploaded before it went down (see downtime). It
// runs a binary search over one peer's log objects for the last header that reports the node's
// progress. When it reaches a header that has not been read, it requests the header by calling
// probe, and returns. There is no result: reading a header adds its contents to h.evidence.
func (h *History) searchLastReport(d downtime, names []archive.Name, probe func(archive.Name)) {
	highest := causal.HLC(0)
	for len(names) > 0 {
		middle := len(names) / 2
		header := h.sampledHeaders[names[middle]]
		if header == nil {
			probe(names[middle])
			return
		}
		i := slices.IndexFunc(header.Members, func(m archive.MemberProgress) bool { return m.Node == d.log.node })
		if i >= 0 && header.Members[i].ArchivedUntil >= highest {
			highest, names = header.Members[i].ArchivedUntil, names[middle+1:]
		} else {
			names = names[:middle]
		}
	}
}

// rollbackGaps returns a gap for each period in which a node seems to have been down, although its
// peers report that it uploaded objects. A gap covers the entire downtime, because the node may
// have uploaded more than its peers recorded. The caller must hold h.evidence.mu.
func (h *History) rollbackGaps() (out []Gap) {
	for _, d := range h.downtimes {
		for reported, headerEnd := range h.evidence.uploadTimes[d.log.node] {
			if !d.contradictedBy(reported, headerEnd) {
				continue
			}
			description := fmt.Sprintf(
				"log/%x: the log segments from before process %016x started are missing", d.log.node, d.nextProcess)
			if d.prevIndex >= 0 {
				last := d.log.names[d.prevIndex]
				description = fmt.Sprintf("log/%x: the log segments after %016x/%010d are missing",
					d.log.node, last.ProcessID, last.SeqNum)
			}
			span := archive.Span{From: min(h.completeUntil(d.log, d.prevIndex), d.From), End: d.End}
			// The old process's last writes can have timestamps slightly after d.End, so extend the
			// gap. Do not extend it if the objects are missing only because they were pruned.
			if h.completeLogSpans.Overlaps(d.Span) {
				span.End = archive.BoundaryBefore(d.End.Next().Time().Add(MaxRestartOverlap))
			}
			// The missing objects were written before the restart, however far the gap extends.
			switched := precedesAny(h.nodeSwitches(d.log.node), d.End, d.Span)
			out = append(out, Gap{Description: description, Span: span, PrecedesSwitch: switched})
			break
		}
	}
	return out
}
