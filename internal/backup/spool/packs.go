package spool

import (
	"slices"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
)

const (
	// packPeriod is the maximum time span of a Pack (a merged log object), and maxPackBytes its
	// approximate maximum size.
	packPeriod   = 10 * time.Minute
	maxPackBytes = 256 << 20
)

// Pack is a log object that combines consecutive log objects, so that a restore opens one object
// instead of hundreds.
type Pack struct {
	Name   archive.Name
	Header archive.LogHeader // header of the last combined log object
	Files  []File            // spool files of all combined log objects

	bytes int64 // total size of the blocks in Files
}

// PackBuilder groups the log objects of a process into packs. The zero value is ready to use. It is not
// safe for concurrent use.
type PackBuilder struct{ current Pack }

// Add records an uploaded log object with its header and files. If the object starts a new pack,
// Add returns the finished pack for upload, unless that pack has only one object. In all other
// cases it returns nil. Failing to upload a pack loses no data.
func (p *PackBuilder) Add(name archive.Name, log archive.LogHeader, files []File) (done *Pack) {
	current := p.current
	contiguous := name.ProcessID == current.Name.ProcessID && name.SeqNum == current.Name.SeqNum+1 &&
		packPeriodIndex(name) == packPeriodIndex(current.Name)
	// A pack keeps only the header of its last log object. After a peer fails, new headers omit the
	// peer or record less progress for it. End the pack before such a header, to preserve the
	// record of how far the peer had archived.
	contiguous = contiguous && !log.RetractsMemberProgress(current.Header) && !current.precedesRecovery(log, files)
	// A log object that records a spool overflow starts a new pack. A restore recognizes such an
	// object by the start time in its name. That start time appears in the pack's name only if the
	// object comes first.
	if current.Name.SeqNum > 0 &&
		(!contiguous || current.bytes >= maxPackBytes || slices.ContainsFunc(files, File.IsOverflow)) {
		if current.Name.NumEarlierMerged > 0 {
			done = &current
		}
		p.current = Pack{}
	}
	n := &p.current
	if prev := n.Name; prev.SeqNum > 0 {
		name.From, name.NumEarlierMerged = min(name.From, prev.From), prev.NumEarlierMerged+1
	}
	n.Name, n.Header, n.Files = name, log, append(n.Files, files...)
	for _, f := range files {
		n.bytes += f.Bytes
	}
	return done
}

// precedesRecovery reports whether the next log object lists a member that has returned, or has a segment
// that reaches back into the pack. The pack's header must then survive, because it can prove that the
// archive was complete before (see history.History.IsInexactAt).
func (p *Pack) precedesRecovery(next archive.LogHeader, files []File) bool {
	return slices.ContainsFunc(next.Members, func(m archive.MemberProgress) bool { return p.Header.OmitsMember(m.Node) }) ||
		slices.ContainsFunc(files, func(f File) bool { return f.From < p.Name.End && p.Name.End < f.End })
}

// packPeriodIndex divides time into intervals of length packPeriod, and returns the index of the
// interval in which a log object ends. Only objects with the same index can share a pack.
func packPeriodIndex(n archive.Name) int64 { return n.End.Millis() / packPeriod.Milliseconds() }
