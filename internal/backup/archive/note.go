package archive

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"time"

	"github.com/starling-db/starling/causal"
)

// Notes are small, header-only objects that hold information about the archive itself.
const (
	// CoveragePrefix is the name prefix of coverage notes, which list the time ranges for which the
	// archive has the complete log. A random number follows the prefix. If there are several notes,
	// their intersection applies. If there is none, the whole log is retained.
	CoveragePrefix = "note/whole-"
	// RetentionPrefix is the name prefix of the notes that hold retention rules. The rule's name
	// follows the prefix.
	RetentionPrefix = "note/keep-"
)

var coverageNamePattern = regexp.MustCompile("^" + CoveragePrefix + "[0-9a-z]+$")

// IsCoverageName reports whether name is that of a coverage note (see CoveragePrefix). The prefix
// alone is not enough, because other programs can leave files with that prefix, such as an editor's
// backup file. Such files must not be read as notes or deleted.
func IsCoverageName(name string) bool { return coverageNamePattern.MatchString(name) }

// AppendCoverage appends to dst the payload of a coverage note, which states that the archive has
// the complete log of the time ranges s.
func AppendCoverage(dst []byte, s Spans) []byte { return s.append(dst) }

// Coverage decodes the object's payload as a coverage note, and returns the time ranges for which
// the archive has the complete log.
func (o *Object) Coverage() (Spans, error) {
	d := decoder{b: o.HeaderPayload}
	s := d.spans()
	return s, o.checkDecodedHeader(&d, 0)
}

// RetentionKind is the type of a RetentionRule.
type RetentionKind byte

// The kinds of retention rules.
const (
	RetainPoint   RetentionKind = 1 // a single restore point
	RetainDaily   RetentionKind = 2 // midnight UTC on each of the last Count days
	RetainMonthly RetentionKind = 3 // the start of each of the last Count months
)

// RetentionRule selects restore points that are kept beyond the retention period.
//
//	rule = kind(1) value(8)
//
// The value is At for RetainPoint, and Count for the other kinds. Sizes are in bytes.
type RetentionRule struct {
	Kind  RetentionKind
	At    causal.HLC // the restore point, for RetainPoint
	Count int        // number of days or months, for the other kinds
}

// MaxRetentionCount is the maximum Count of a rule. It equals 100 years of days.
const MaxRetentionCount = 36525

// Append appends the encoded rule to dst.
func (k RetentionRule) Append(dst []byte) []byte {
	value := uint64(k.Count)
	if k.Kind == RetainPoint {
		value = uint64(k.At)
	}
	return binary.BigEndian.AppendUint64(append(dst, byte(k.Kind)), value)
}

// RetentionRule decodes the object's payload as a retention rule.
func (o *Object) RetentionRule() (k RetentionRule, err error) {
	d := decoder{b: o.HeaderPayload}
	if kind := d.take(1); kind != nil {
		k.Kind = RetentionKind(kind[0])
	}
	switch value := d.uint64(); {
	case d.err != nil:
	case k.Kind == RetainPoint:
		k.At = causal.HLC(value)
	case k.Kind != RetainDaily && k.Kind != RetainMonthly:
		d.fail("retention rule type is not supported by this version")
	case value == 0 || value > MaxRetentionCount:
		d.fail("invalid number of days or months in a retention rule: %d", value)
	default:
		k.Count = int(value)
	}
	return k, o.checkDecodedHeader(&d, 0)
}

var ruleNamePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

// ValidateRuleName returns an error if name is not a valid retention rule name. The syntax is
// restricted because it becomes part of an object name.
func ValidateRuleName(name string) error {
	if !ruleNamePattern.MatchString(name) {
		return fmt.Errorf(
			"invalid retention rule name %q: must be at most 63 lowercase letters, digits, dots, "+
				"dashes or underscores, "+
				"and must start with a letter or a digit", name)
	}
	return nil
}

// RestorePoints returns the restore points that the rule retains, newest first. Daily and monthly
// rules count back from latest.
func (k RetentionRule) RestorePoints(latest causal.HLC) (out []causal.HLC) {
	if k.Kind == RetainPoint {
		return []causal.HLC{k.At}
	}
	now := latest.Next().Time()
	for i := range k.Count {
		at := time.Date(now.Year(), now.Month(), now.Day()-i, 0, 0, 0, 0, time.UTC)
		if k.Kind == RetainMonthly {
			at = time.Date(now.Year(), now.Month()-time.Month(i), 1, 0, 0, 0, 0, time.UTC)
		}
		if at.Unix() <= 0 {
			break
		}
		out = append(out, BoundaryBefore(at))
	}
	return out
}
