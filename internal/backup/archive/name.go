package archive

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
)

// Kind is the type of a data object, and the first component of its name.
type Kind string

const (
	// KindLog is a log object, which holds segments of changes.
	KindLog Kind = "log"
	// KindFullBackup is a snapshot of one or more partitions.
	KindFullBackup Kind = "base"
)

// Name is the parsed name of a log object or full backup. Each server process numbers its log
// objects consecutively from 1, so that a missing one can be detected. The numbers of full backups
// can have gaps.
type Name struct {
	Kind Kind
	Node [16]byte // ID of the node that wrote the object
	// ProcessID identifies one run of the node's server. SeqNum is the object's sequence number
	// within that run.
	ProcessID, SeqNum uint64
	// From and End are the segment boundaries that delimit the object's time range.
	From, End causal.HLC
	// NumEarlierMerged is nonzero only for a pack, which is a merge of consecutive log objects. The
	// pack contains the objects numbered SeqNum-NumEarlierMerged through SeqNum, so readers can
	// skip those objects.
	NumEarlierMerged uint64
	// Provisional marks a full backup that was taken while nodes were silent. Like any other, it has all writes
	// up to its ranges' low watermarks. It also has those up to From that were acknowledged at their bucket's
	// default W, so a restore can do without the log before From.
	Provisional bool
}

const provisionalSuffix = "-provisional"

const nameTimeLayout = "20060102T150405Z"

// String formats the name as KIND/NODE/PROCESS/NUMBER-FROM-END. For a pack (a merge of consecutive
// log objects), it appends "+" and NumEarlierMerged, and for a provisional backup "-provisional".
func (n Name) String() string {
	s := fmt.Sprintf("%s/%x/%016x/%010d-%s-%s", n.Kind, n.Node, n.ProcessID, n.SeqNum, formatNameTime(n.From),
		formatNameTime(n.End))
	if n.NumEarlierMerged > 0 {
		s += fmt.Sprintf("+%d", n.NumEarlierMerged)
	}
	if n.Provisional {
		s += provisionalSuffix
	}
	return s
}

// FirstSeqNum returns the number of the first log object that this object contains. It differs from
// SeqNum only for a pack, which merges consecutive log objects.
func (n Name) FirstSeqNum() uint64 { return n.SeqNum - n.NumEarlierMerged }

// formatNameTime formats a segment boundary for an object name, rounded up to the whole second.
func formatNameTime(boundary causal.HLC) string { return boundary.Next().Time().Format(nameTimeLayout) }

// ParseName is the inverse of String. ok is false for any text that String does not produce.
//
// Planning a restore parses every name in an archive, so ParseName avoids package fmt and
// time.Parse.
func ParseName(name string) (n Name, ok bool) {
	kind, rest, _ := strings.Cut(name, "/")
	node, rest, _ := strings.Cut(rest, "/")
	process, rest, _ := strings.Cut(rest, "/")
	number, rest, _ := strings.Cut(rest, "-")
	from, rest, _ := strings.Cut(rest, "-")
	end, numEarlier, isPack := strings.Cut(rest, "+")
	switch Kind(kind) {
	case KindLog:
		// Assign the constant: kind is a substring of name and would keep all of name in memory.
		n.Kind = KindLog
	case KindFullBackup:
		n.Kind = KindFullBackup
		end, n.Provisional = strings.CutSuffix(end, provisionalSuffix)
	default:
		return n, false
	}
	var p nameParser
	var id [8]byte
	p.hex(n.Node[:], node)
	p.hex(id[:], process)
	n.ProcessID, n.SeqNum = binary.BigEndian.Uint64(id[:]), p.decimal(number, 10)
	n.From, n.End = p.parseSegmentBoundary(from), p.parseSegmentBoundary(end)
	if isPack {
		n.NumEarlierMerged = p.decimal(numEarlier, 1)
		p.require(n.Kind == KindLog && n.NumEarlierMerged > 0 && n.NumEarlierMerged < n.SeqNum)
	}
	return n, !p.failed
}

// nameParser parses the fields of a name, and records whether any of them was not in canonical
// form.
type nameParser struct{ failed bool }

// require marks the name as invalid if ok is false.
func (p *nameParser) require(ok bool) { p.failed = p.failed || !ok }

// hex fills dst from lower-case hexadecimal text.
func (p *nameParser) hex(dst []byte, text string) {
	if p.require(len(text) == 2*len(dst) && text == strings.ToLower(text)); !p.failed {
		_, err := hex.Decode(dst, []byte(text))
		p.require(err == nil)
	}
}

// decimal parses a number that is padded with zeros to width digits.
func (p *nameParser) decimal(text string, width int) uint64 {
	n, err := strconv.ParseUint(text, 10, 64)
	p.require(err == nil && (len(text) == width || len(text) > width && text[0] != '0'))
	return n
}

// parseSegmentBoundary parses a whole second in the format nameTimeLayout, and returns the last HLC
// timestamp before that second.
func (p *nameParser) parseSegmentBoundary(text string) causal.HLC {
	if p.require(len(text) == len(nameTimeLayout) && text[8] == 'T' && text[15] == 'Z'); p.failed {
		return 0
	}
	date, clock := int(p.decimal(text[:8], 8)), int(p.decimal(text[9:15], 6))
	month, day, minute, second := time.Month(date/100%100), date%100, clock/100%100, clock%100
	t := time.Date(date/10000, month, day, clock/10000, minute, second, 0, time.UTC)
	_, actualMonth, actualDay := t.Date() // time.Date normalizes values that are out of range
	p.require(actualMonth == month && actualDay == day && minute < 60 && second < 60 && t.Unix() >= 0)
	return BoundaryBefore(t)
}

// IdleUploadInterval is how often a node in an idle cluster uploads an empty log object, which
// records that nothing was written and so advances the latest restorable time.
const IdleUploadInterval = time.Minute

// BoundaryAfter returns the last HLC timestamp of the second that contains ms, a time in Unix
// milliseconds.
func BoundaryAfter(ms int64) causal.HLC { return causal.NewHLC(ms+1000, 0).Boundary() }

// BoundaryBefore returns the last segment boundary (the final HLC timestamp of a second) before t.
// A restore to BoundaryBefore(12:03:06) includes every write from before the start of that second.
func BoundaryBefore(t time.Time) causal.HLC { return causal.NewHLC(t.UnixMilli(), 0).Boundary() }

// MetadataName is the name of an object that holds a snapshot of the cluster metadata.
type MetadataName struct {
	At          causal.HLC // time of the snapshot, as the last HLC timestamp of a second
	Fingerprint uint64     // distinguishes versions of the metadata
}

// MetadataPrefix is the name prefix of cluster metadata objects.
const MetadataPrefix = "cluster/"

// String formats the name as cluster/TIME-FINGERPRINT.
func (n MetadataName) String() string {
	return fmt.Sprintf("%s%s-%016x", MetadataPrefix, formatNameTime(n.At), n.Fingerprint)
}

// ParseMetadataName is the inverse of String. ok is false for any other text.
func ParseMetadataName(name string) (n MetadataName, ok bool) {
	at, text, _ := strings.Cut(strings.TrimPrefix(name, MetadataPrefix), "-")
	t, timeErr := time.Parse(nameTimeLayout, at)
	number, numberErr := strconv.ParseUint(text, 16, 64)
	if timeErr != nil || numberErr != nil {
		return n, false
	}
	n = MetadataName{BoundaryBefore(t), number}
	return n, n.String() == name
}

// FormatBoundary formats a segment boundary (the last HLC timestamp of a second) in RFC 3339
// format. It rounds up, so 12:03:05.999 is shown as 12:03:06.
func FormatBoundary(boundary causal.HLC) string { return boundary.Next().Time().Format(time.RFC3339) }
