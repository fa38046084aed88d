package index

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"math"
	"regexp"
	"strconv"
)

// Within a term (the encoded indexed fields of one value), each field has its zero bytes escaped
// and ends with a terminator, as in storage keys. The terminator sorts before any content, so "a"
// sorts before "ab" whatever field follows.
const (
	escapedZero = "\x00\xff"
	terminator  = "\x00\x01"
)

// maxRawFieldBytes limits the JSON text of a field before it is decoded. In the worst case, one
// byte of the decoded field takes 8 bytes of JSON: base64 needs 4/3 characters per byte, and each
// character can be written as a 6-byte \uXXXX escape.
const maxRawFieldBytes = 8 * MaxTermBytes

// Terms returns the sorted, distinct terms of value, or the reason why it has none. keyBytes is the size
// of the key that follows each term in the item's entries.
func (d *Definition) Terms(value []byte, keyBytes int) ([][]byte, Outcome) {
	if d.hasWildcard {
		return d.wildcardTerms(value, keyBytes)
	}
	var buf [128]byte
	term, outcome := d.appendTerm(buf[:0], value)
	if outcome != Indexed {
		return nil, outcome
	}
	return [][]byte{append([]byte(nil), term...)}, Indexed
}

// AppendTerm appends the only term of value to dst. It does not expand wildcards. It returns dst and
// false if the value cannot be indexed.
func (d *Definition) AppendTerm(dst, value []byte) (_ []byte, ok bool) {
	out, outcome := d.appendTerm(dst, value)
	return out, outcome == Indexed
}

func (d *Definition) appendTerm(dst, value []byte) (out []byte, outcome Outcome) {
	s := scanner{paths: d.paths}
	if !s.scan(value) {
		return dst, NotJSON
	}
	out = dst
	for i, f := range d.fields {
		out, outcome = d.appendJSONField(out, f.Type, s.fieldTexts[i], len(dst)+MaxTermBytes)
		if outcome != Indexed {
			return dst, outcome
		}
	}
	return out, Indexed
}

func isAbsent(text []byte) bool { return len(text) == 0 || string(text) == "null" }

// appendJSONField encodes the JSON text of a field and appends it to dst, which may grow to maxBytes.
func (d *Definition) appendJSONField(dst []byte, t Type, text []byte, maxBytes int) ([]byte, Outcome) {
	switch {
	case isAbsent(text):
		return nil, MissingField
	case len(text) > maxRawFieldBytes:
		return nil, TooLarge
	case text[0] == '"':
		text = unquote(text)
	case t != Number && t != Boolean:
		return nil, WrongType
	}
	out, ok := d.version.appendField(dst, t, text)
	switch {
	case !ok:
		return nil, WrongType
	case len(out) > maxBytes:
		return nil, TooLarge
	}
	return out, Indexed
}

// SplitEntry splits an index entry into the term (the encoded fields) and the item key. Both
// results are subslices of entry.
func (d *Definition) SplitEntry(entry []byte) (term, key []byte, ok bool) {
	key = entry
	for range d.fields {
		if _, key, ok = bytes.Cut(key, []byte(terminator)); !ok {
			return nil, nil, false
		}
	}
	return entry[:len(entry)-len(key)], key, true
}

// appendField encodes text, the unquoted value of a field, and appends the result to dst. ok is
// false if text is not a valid value of type t.
func (v Version) appendField(dst []byte, t Type, text []byte) (_ []byte, ok bool) {
	var buf [64]byte
	switch t {
	case Boolean:
		if text, ok = appendBoolean(buf[:0], text); !ok {
			return nil, false
		}
	case Number:
		if text, ok = v.appendNumber(buf[:0], text); !ok {
			return nil, false
		}
	case Base64:
		var err error
		if text, err = base64.StdEncoding.AppendDecode(buf[:0], text); err != nil {
			return nil, false
		}
	}
	for {
		before, after, found := bytes.Cut(text, []byte{0})
		if dst = append(dst, before...); !found {
			return append(dst, terminator...), true
		}
		dst, text = append(dst, escapedZero...), after
	}
}

// padding is the space that CSV files put around a number or boolean.
const padding = " \t"

func appendBoolean(dst, text []byte) (_ []byte, ok bool) {
	switch string(bytes.Trim(text, padding)) {
	case "false", "False", "FALSE":
		return append(dst, 1), true
	case "true", "True", "TRUE":
		return append(dst, 2), true
	}
	return nil, false
}

// decimalSyntax matches the numbers of the Extended version.
var decimalSyntax = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$`)

// The first byte of an encoded number.
const (
	signNegative = 1
	signZero     = 2
	signPositive = 3
)

// appendNumber encodes a number so that byte order equals numeric order. The encoding has four
// parts: a sign byte, the biased decimal exponent of the first significant digit, the significant
// digits, and an end byte that sorts before every digit. For a negative number, the bytes after the
// sign are inverted, so that larger magnitudes sort first.
func (v Version) appendNumber(dst, text []byte) (_ []byte, ok bool) {
	if numberEnd(text, 0) != len(text) {
		text = bytes.Trim(text, padding)
		if v == Original || !decimalSyntax.MatchString(string(text)) {
			return nil, false
		}
		text = bytes.TrimPrefix(text, []byte("+"))
	}
	text, isNegative := bytes.CutPrefix(text, []byte("-"))
	var exponent int64
	if i := bytes.IndexAny(text, "eE"); i >= 0 {
		// On overflow, ParseInt returns the nearest int32, which fails the range check below.
		exponent, _ = strconv.ParseInt(string(text[i+1:]), 10, 32)
		text = text[:i]
	}
	whole, fraction, _ := bytes.Cut(text, []byte("."))
	var buf [64]byte
	digits := bytes.TrimLeft(append(append(buf[:0], whole...), fraction...), "0")
	if len(digits) == 0 {
		return append(dst, signZero), true
	}
	if exponent += int64(len(digits) - len(fraction) - 1); exponent < math.MinInt16 || exponent > math.MaxInt16 {
		return nil, false
	}
	start := len(dst)
	dst = binary.BigEndian.AppendUint16(append(dst, signPositive), uint16(exponent-math.MinInt16))
	dst = append(append(dst, bytes.TrimRight(digits, "0")...), 1)
	if isNegative {
		dst[start] = signNegative
		for i := start + 1; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst, true
}
