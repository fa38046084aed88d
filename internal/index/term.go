package index

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"math"
	"strconv"
)

// Fields are escaped like the parts of a storage key, so a field sorts before its extensions.
const (
	escapedZero = "\x00\xff"
	terminator  = "\x00\x01"
)

// maxRawFieldBytes bounds the JSON text of a field before it is decoded. An escape sequence takes
// six bytes per character, and base64 four characters per three bytes.
const maxRawFieldBytes = 8 * MaxTermBytes

// AppendTerm appends the term of value to dst. It returns dst and false if the value has no term: it
// is not JSON, a field is missing or has another type, or the term is too long.
func (d *Definition) AppendTerm(dst, value []byte) (_ []byte, ok bool) {
	s := scanner{paths: d.paths}
	if !s.scan(value) {
		return dst, false
	}
	out := dst
	for i, f := range d.fields {
		text := s.found[i]
		switch {
		case len(text) == 0 || len(text) > maxRawFieldBytes:
			return dst, false
		case text[0] == '"':
			text = unquote(text)
		case f.Type != Number:
			return dst, false
		}
		if out, ok = appendField(out, f.Type, text); !ok || len(out)-len(dst) > MaxTermBytes {
			return dst, false
		}
	}
	return out, true
}

// SplitEntry splits an entry into its term and its item's key, which alias it.
func (d *Definition) SplitEntry(entry []byte) (term, key []byte, ok bool) {
	key = entry
	for range d.fields {
		if _, key, ok = bytes.Cut(key, []byte(terminator)); !ok {
			return nil, nil, false
		}
	}
	return entry[:len(entry)-len(key)], key, true
}

// appendField appends the encoding of a field's unquoted text, and reports whether it has type t.
func appendField(dst []byte, t Type, text []byte) (_ []byte, ok bool) {
	var buf [64]byte
	switch t {
	case Number:
		if text, ok = appendNumber(buf[:0], text); !ok {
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

// The first byte of an encoded number.
const (
	negative = 1
	zero     = 2
	positive = 3
)

// appendNumber encodes a JSON number so that byte order is numeric order: the sign, the biased
// exponent of the first significant digit, the significant digits, and a byte below all digits. In
// a negative number, the bytes after the sign are inverted.
func appendNumber(dst, text []byte) (_ []byte, ok bool) {
	if numberEnd(text, 0) != len(text) {
		return nil, false
	}
	text, isNegative := bytes.CutPrefix(text, []byte("-"))
	var exponent int64
	if i := bytes.IndexAny(text, "eE"); i >= 0 {
		exponent, _ = strconv.ParseInt(string(text[i+1:]), 10, 32) // saturates, and fails the check below
		text = text[:i]
	}
	whole, fraction, _ := bytes.Cut(text, []byte("."))
	var buf [64]byte
	digits := bytes.TrimLeft(append(append(buf[:0], whole...), fraction...), "0")
	if len(digits) == 0 {
		return append(dst, zero), true
	}
	if exponent += int64(len(digits) - len(fraction) - 1); exponent < math.MinInt16 || exponent > math.MaxInt16 {
		return nil, false
	}
	start := len(dst)
	dst = binary.BigEndian.AppendUint16(append(dst, positive), uint16(exponent-math.MinInt16))
	dst = append(append(dst, bytes.TrimRight(digits, "0")...), 1)
	if isNegative {
		dst[start] = negative
		for i := start + 1; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst, true
}
