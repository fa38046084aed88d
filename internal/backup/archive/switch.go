package archive

import (
	"fmt"
	"strings"
)

// SwitchPrefix is the name prefix of switch notes.
const SwitchPrefix = "note/switch-"

// Switch records that a node has begun, or returned, to use this archive. Objects that the cluster
// wrote during Span may have gone to another archive.
type Switch struct {
	Node [16]byte
	Span Span // both ends are segment boundaries
	// WasEmptied is set if the archive stayed the same, and lost those objects.
	WasEmptied bool
}

// SwitchName returns the name of the note that records s. The name holds the whole record and a keyed
// hash of it, so a listing is enough to read and authenticate the notes.
func (k Key) SwitchName(s Switch) string {
	name := fmt.Sprintf("%s%x-%s-%s", SwitchPrefix, s.Node, formatNameTime(s.Span.From), formatNameTime(s.Span.End))
	if s.WasEmptied {
		name += "-emptied"
	}
	return fmt.Sprintf("%s-%016x", name, k.AccessFingerprint([]byte(name)))
}

// ParseSwitchName is the inverse of SwitchName. ok is false for any other text.
func (k Key) ParseSwitchName(name string) (s Switch, ok bool) {
	fields := strings.Split(strings.TrimPrefix(name, SwitchPrefix), "-")
	if s.WasEmptied = len(fields) == 5; len(fields) < 4 {
		return s, false
	}
	var p nameParser
	p.hex(s.Node[:], fields[0])
	s.Span = Span{From: p.parseSegmentBoundary(fields[1]), End: p.parseSegmentBoundary(fields[2])}
	return s, !p.failed && k.SwitchName(s) == name
}
