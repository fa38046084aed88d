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

// Terms returns the sorted, distinct terms to store for value, or the reason why it has none. keyBytes is
// the size of the key that follows each term in the item's entries. If the value has more terms than an
// index stores, the result includes the overflow term; see OverflowRange.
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
		start := len(out)
		out, outcome = d.appendJSONField(out, f.Type, s.fieldTexts[i])
		if outcome != Indexed {
			return dst, outcome
		}
		if len(out)-len(dst) > MaxTermBytes {
			out = appendCutField(out[:start], out[start:], MaxTermBytes-(start-len(dst)))
		}
	}
	return out, Indexed
}

// appendCutField appends an encoded field to term. If the field has more than room bytes, only that many
// are kept, and terminated like a whole field.
func appendCutField(term, field []byte, room int) []byte {
	n := min(max(room, 0), len(field))
	if n > 0 && field[n-1] == 0 { // the first half of an escapedZero or a terminator
		n++
	}
	term = append(term, field[:n]...)
	if n < len(field) {
		term = append(term, terminator...)
	}
	return term
}

func isAbsent(text []byte) bool { return len(text) == 0 || string(text) == "null" }

// appendJSONField encodes the JSON text of a field and appends it to dst.
func (d *Definition) appendJSONField(dst []byte, t Type, text []byte) ([]byte, Outcome) {
	switch {
	case isAbsent(text):
		return nil, MissingField
	case text[0] == '"':
		text = unquote(text)
	case t != Number && t != Boolean:
		return nil, WrongType
	}
	out, ok := d.version.appendField(dst, t, text)
	if !ok {
		return nil, WrongType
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
	text, exponent := cutExponent(text)
	whole, fraction, _ := bytes.Cut(text, []byte("."))
	var buf [64]byte
	digits := bytes.TrimLeft(append(append(buf[:0], whole...), fraction...), "0")
	if len(digits) == 0 {
		return append(dst, signZero), true
	}
	start := len(dst)
	dst = appendExponent(append(dst, signPositive), exponent+int64(len(digits)-len(fraction)-1))
	dst = append(append(dst, bytes.TrimRight(digits, "0")...), 1)
	if isNegative {
		dst[start] = signNegative
		for i := start + 1; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst, true
}

// maxQueryExponent limits the exponents in a query. It is far below the point at which cutExponent
// saturates, so every stored number compares correctly with the bounds of every query.
const maxQueryExponent = 1e18

// cutExponent splits a number at its "e". The exponent saturates at ±2^61.
func cutExponent(number []byte) (mantissa []byte, exponent int64) {
	i := bytes.IndexAny(number, "eE")
	if i < 0 {
		return number, 0
	}
	exponent, _ = strconv.ParseInt(string(number[i+1:]), 10, 62) // on overflow, it returns the nearest value
	return number[:i], exponent
}

// appendExponent appends a biased exponent of two bytes. If it does not fit, the nearest one that does is
// followed by the whole exponent. A byte between them sorts before or after any first significant digit.
func appendExponent(dst []byte, exponent int64) []byte {
	switch {
	case exponent < math.MinInt16:
		dst = append(dst, 0, 0, '1'-1)
	case exponent > math.MaxInt16:
		dst = append(dst, 0xff, 0xff, '9'+1)
	default:
		return binary.BigEndian.AppendUint16(dst, uint16(exponent-math.MinInt16))
	}
	return binary.BigEndian.AppendUint64(dst, uint64(exponent)) // the sign is known, so it needs no bias
}
