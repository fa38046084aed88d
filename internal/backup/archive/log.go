package archive

import (
	"encoding/binary"

	"github.com/starling-db/starling/causal"
)

// NumSections is the number of block counters in an encoded log segment (Segment.BlockCounts).
// Older releases grouped a segment's blocks into sections, one per sixteenth of the ring, and
// counted each section separately. This release counts all blocks in section 0. Readers use only
// the sum of the counters, so they handle both forms.
const NumSections = 16

// SectionOf returns the section (sixteenth of the ring) that an Item.Key belongs to. It is the top
// four bits of the ring token with which the key begins.
func SectionOf(key []byte) int {
	if len(key) == 0 {
		return 0
	}
	return int(key[0] >> 4)
}

// Segment describes one segment of a log object. The segment holds the items that a process changed
// between the boundaries From and End, in their state at End. A boundary is the last HLC timestamp
// before a whole second.
//
//	segment = from(8) end(8) process(8) blocks of a section(varint)*16
//
// A restore to a time strictly between From and End can be inexact: an item that changed both before
// and after that time is restored to an older state. Restore times are whole seconds, so this
// affects only segments that span more than a second or that include delayed changes from an
// earlier second.
type Segment struct {
	From, End causal.HLC
	// ProcessID identifies the server process (one run of a node) that made the changes. If it exited
	// before archiving them, a different process uploads the segment.
	ProcessID uint64
	// BlockCounts holds the segment's number of blocks, split into NumSections counters. Only the sum
	// matters.
	BlockCounts [NumSections]int
}

// LogHeader is the header payload of a log object.
//
//	log = frontier(8) archived(8) count(varint) member* count(varint) segment*
//	member = node(16) archived(8)
type LogHeader struct {
	// Frontier is the time up to which all nodes had archived their writes, as far as the node that
	// wrote this header knew. It is a segment boundary.
	Frontier causal.HLC
	// ArchivedUntil is the segment boundary up to which the node that wrote this header has
	// archived all of its own writes, including those in this object.
	ArchivedUntil causal.HLC
	// Members lists the nodes whose changes must be in the archive. It omits nodes that have left,
	// and dead nodes whose writes their peers have archived. The list is empty if an older release
	// had too many members to list.
	Members []MemberProgress
	// MembersTruncated is set if Members lists only some of the members, because there are too
	// many.
	MembersTruncated bool
	// Metadata identifies the latest archived cluster metadata that the header's writer knew of, or
	// is zero. Look the object up by Metadata.Fingerprint alone. Metadata.At is when the writer
	// learned of the upload, which can differ from the time in the object's name.
	Metadata MetadataName
	Segments []Segment
}

// MemberProgress is an entry in a log header. It records that, as far as the header's writer knew,
// Node had archived all of its writes up to the time ArchivedUntil.
type MemberProgress struct {
	Node          [16]byte
	ArchivedUntil causal.HLC
}

// Frontier returns the time up to which the archive holds all writes, given each node's latest log
// header. The result is at least the highest Frontier field of any header. It is later if every
// current member has archived its writes beyond that time.
func Frontier(latestHeaders map[[16]byte]LogHeader) (h causal.HLC) {
	archivedByNode := make(map[[16]byte]causal.HLC, len(latestHeaders))
	for node, log := range latestHeaders {
		h = max(h, log.Frontier)
		archivedByNode[node] = max(archivedByNode[node], log.ArchivedUntil)
		for _, m := range log.Members {
			archivedByNode[m.Node] = max(archivedByNode[m.Node], m.ArchivedUntil)
		}
	}
	minArchived := causal.MaxHLC
	for _, log := range latestHeaders {
		if log.ArchivedUntil < h {
			// This node stopped archiving before the frontier h, so it has left the cluster. Ignore
			// its outdated member list.
			continue
		}
		if !log.listsAllMembers() {
			return h
		}
		for _, m := range log.Members {
			minArchived = min(minArchived, archivedByNode[m.Node])
		}
	}
	if minArchived == causal.MaxHLC {
		return h
	}
	return max(h, minArchived)
}

// Append appends the encoded header to dst.
func (l LogHeader) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(l.Frontier))
	dst = binary.BigEndian.AppendUint64(dst, uint64(l.ArchivedUntil))
	entries := l.memberEntries()
	dst = binary.AppendUvarint(dst, uint64(len(entries)))
	for _, m := range entries {
		dst = append(dst, m.Node[:]...)
		dst = binary.BigEndian.AppendUint64(dst, uint64(m.ArchivedUntil))
	}
	dst = binary.AppendUvarint(dst, uint64(len(l.Segments)))
	for _, s := range l.Segments {
		dst = s.Append(dst)
	}
	return dst
}

// Append appends the encoded segment descriptor to dst.
func (s Segment) Append(dst []byte) []byte {
	for _, v := range []uint64{uint64(s.From), uint64(s.End), s.ProcessID} {
		dst = binary.BigEndian.AppendUint64(dst, v)
	}
	for _, n := range s.BlockCounts {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	return dst
}

// minSegmentSize is the minimum encoded size of a Segment in bytes: 8 each for From, End and
// ProcessID, and 1 for each block count.
const minSegmentSize = 3*8 + NumSections

// LogHeader decodes the object's payload as the header of a log object.
func (o *Object) LogHeader() (l LogHeader, err error) {
	d := decoder{b: o.HeaderPayload}
	l = d.logHeaderPrefix()
	blocks := 0
	for range d.listLen(minSegmentSize) {
		s := d.segment(o.NumBlocks())
		for _, n := range s.BlockCounts {
			blocks += n
		}
		l.Segments = append(l.Segments, s)
	}
	return l, o.checkDecodedHeader(&d, blocks)
}

// logHeaderPrefix decodes the fields of a log header that precede the segments.
func (d *decoder) logHeaderPrefix() (l LogHeader) {
	l.Frontier, l.ArchivedUntil = causal.HLC(d.uint64()), causal.HLC(d.uint64())
	for range d.listLen(16 + 8) {
		var m MemberProgress
		copy(m.Node[:], d.take(16))
		m.ArchivedUntil = causal.HLC(d.uint64())
		l.addMemberEntry(m)
	}
	return l
}

// DecodeLogHeader decodes a log header that has no segments.
func DecodeLogHeader(b []byte) (LogHeader, error) {
	d := decoder{b: b}
	l := d.logHeaderPrefix()
	if d.listLen(minSegmentSize); d.err == nil && len(d.b) > 0 {
		d.fail("%d unexpected trailing bytes", len(d.b))
	}
	return l, d.err
}

// checkDecodedHeader returns a *DamagedError if d failed or has trailing bytes, or if the decoded
// header's block count differs from the object's.
func (o *Object) checkDecodedHeader(d *decoder, blocks int) error {
	if d.err == nil && (len(d.b) > 0 || blocks != o.NumBlocks()) {
		d.fail("found %d blocks (expected %d) and %d trailing bytes", blocks, o.NumBlocks(), len(d.b))
	}
	if d.err != nil {
		return &DamagedError{o.Name, d.err}
	}
	return nil
}

// DecodeSegment decodes a segment descriptor followed by the sizes of its blocks, as written by
// Segment.Append and AppendBlockSizes.
func DecodeSegment(b []byte) (Segment, []int, error) {
	d := decoder{b: b}
	s := d.segment(maxHeaderSize)
	sizes := d.blockSizes()
	count := 0
	for _, n := range s.BlockCounts {
		count += n
	}
	if d.err == nil && (len(d.b) > 0 || count != len(sizes)) {
		d.fail("found %d blocks (expected %d) and %d trailing bytes", len(sizes), count, len(d.b))
	}
	return s, sizes, d.err
}

// segment decodes a segment descriptor. It fails if a block count exceeds maxBlocks.
func (d *decoder) segment(maxBlocks int) (s Segment) {
	s.From, s.End, s.ProcessID = causal.HLC(d.uint64()), causal.HLC(d.uint64()), d.uint64()
	for i := range s.BlockCounts {
		s.BlockCounts[i] = int(d.uvarint(uint64(maxBlocks)))
	}
	if d.err == nil && s.From > s.End {
		d.fail("the log segment's end time is earlier than its start time")
	}
	return s
}
