package index

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"math/bits"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	// maxDepth bounds the scanner's recursion. No pointer reaches deeper.
	maxDepth = MaxPointerBytes
	// maxRawKeyBytes is the size of the longest quoted key that a pointer can select. Each byte of a key
	// can be written as a 6-byte \uXXXX escape.
	maxRawKeyBytes = 6*MaxPointerBytes + 2
)

// The scanning functions in this file return the offset just past the JSON element that they
// scanned. After a syntax error, they return invalidOffset instead.
const invalidOffset = -1

// fieldSet is a set of indexed fields. Bit i stands for Definition.fields[i].
type fieldSet uint8

// first returns the lowest field index in the set.
func (f fieldSet) first() int { return bits.TrailingZeros8(uint8(f)) }

// scanner validates a JSON document and locates the indexed fields in one pass. It runs for every
// write on every replica, so encoding/json would be too slow. If an object repeats a key, the last
// occurrence wins, as in encoding/json.
type scanner struct {
	// paths holds the JSON Pointer of each indexed field, split into segments.
	paths      [][]string
	fieldTexts [MaxFields][]byte // the JSON text of each indexed field; nil if it was not found
}

// scan reports whether b is valid JSON, after an optional byte order mark.
func (s *scanner) scan(b []byte) bool {
	b = bytes.TrimPrefix(b, []byte("\ufeff")) // package textfile would copy b, and index values in UTF-16 too
	end := s.scanValue(b, skipSpace(b, 0), 0, fieldSet(uint(1)<<len(s.paths)-1))
	return end != invalidOffset && skipSpace(b, end) == len(b)
}

// scanValue scans the JSON value that starts at b[i]. wanted is the set of indexed fields whose
// paths point to this value or to something nested in it.
func (s *scanner) scanValue(b []byte, i, depth int, wanted fieldSet) (end int) {
	switch byteAt(b, i) {
	case '"':
		end = stringEnd(b, i)
	case '{':
		end = s.scanObjectOrArray(b, i, depth, wanted, '}')
	case '[':
		end = s.scanObjectOrArray(b, i, depth, wanted, ']')
	case 't':
		end = literalEnd(b, i, "true")
	case 'f':
		end = literalEnd(b, i, "false")
	case 'n':
		end = literalEnd(b, i, "null")
	default:
		end = numberEnd(b, i)
	}
	for ; wanted != 0 && end != invalidOffset; wanted &= wanted - 1 {
		if f := wanted.first(); len(s.paths[f]) == depth {
			s.fieldTexts[f] = b[i:end]
		}
	}
	return end
}

// scanObjectOrArray scans the object or array at i, which ends with closer.
func (s *scanner) scanObjectOrArray(b []byte, i, depth int, wanted fieldSet, closer byte) int {
	if depth == maxDepth {
		return s.skipDeepValue(b, i)
	}
	if i = skipSpace(b, i+1); byteAt(b, i) == closer {
		return i + 1
	}
	for n := int64(0); ; n++ {
		var inner fieldSet
		if closer == '}' {
			if i, inner = s.scanKey(b, i, depth, wanted); i == invalidOffset {
				return invalidOffset
			}
		} else if wanted != 0 {
			var buf [20]byte
			inner = s.descend(wanted, depth, strconv.AppendInt(buf[:0], n, 10))
		}
		if i = s.scanValue(b, i, depth+1, inner); i == invalidOffset {
			return invalidOffset
		}
		switch i = skipSpace(b, i); byteAt(b, i) {
		case closer:
			return i + 1
		case ',':
			i = skipSpace(b, i+1)
		default:
			return invalidOffset
		}
	}
}

// skipDeepValue validates the value that starts at b[i] without recursion, however deeply it is nested.
func (s *scanner) skipDeepValue(b []byte, i int) int {
	var closers []byte // of the open objects and arrays, innermost last
	for {
		if bytes.HasSuffix(closers, []byte("}")) {
			i, _ = s.scanKey(b, i, 0, 0)
		}
		if c := byteAt(b, i); c == '{' || c == '[' {
			closers = append(closers, c+2) // in ASCII, both closers follow their openers by two
			if i = skipSpace(b, i+1); byteAt(b, i) != c+2 {
				continue
			}
		} else if i = s.scanValue(b, i, 0, 0); i == invalidOffset {
			return invalidOffset
		}
		for i = skipSpace(b, i); byteAt(b, i) == closers[len(closers)-1]; i = skipSpace(b, i+1) {
			if closers = closers[:len(closers)-1]; len(closers) == 0 {
				return i + 1
			}
		}
		if byteAt(b, i) != ',' {
			return invalidOffset
		}
		i = skipSpace(b, i+1)
	}
}

// scanKey scans an object key and the colon after it. It returns the offset of the key's value, and
// the subset of wanted whose next path segment equals the key.
func (s *scanner) scanKey(b []byte, i, depth int, wanted fieldSet) (end int, inner fieldSet) {
	if byteAt(b, i) != '"' {
		return invalidOffset, 0
	}
	if end = stringEnd(b, i); end == invalidOffset {
		return invalidOffset, 0
	}
	if wanted != 0 && end-i <= maxRawKeyBytes {
		inner = s.descend(wanted, depth, unquote(b[i:end]))
	}
	if end = skipSpace(b, end); byteAt(b, end) != ':' {
		return invalidOffset, 0
	}
	return skipSpace(b, end+1), inner
}

// descend returns the fields in wanted whose path segment at depth equals name. It discards any
// text already found for these fields, so that the last of several duplicate keys wins.
func (s *scanner) descend(wanted fieldSet, depth int, name []byte) (inner fieldSet) {
	for ; wanted != 0; wanted &= wanted - 1 {
		if f := wanted.first(); depth < len(s.paths[f]) && s.paths[f][depth] == string(name) {
			inner, s.fieldTexts[f] = inner|1<<f, nil
		}
	}
	return inner
}

// byteAt returns b[i], or 0 if i is out of range. A zero byte is never valid JSON, so callers need
// no separate bounds check.
func byteAt(b []byte, i int) byte {
	if uint(i) < uint(len(b)) {
		return b[i]
	}
	return 0
}

func skipSpace(b []byte, i int) int {
	for i < len(b) && b[i] <= ' ' && (b[i] == ' ' || b[i] == '\n' || b[i] == '\t' || b[i] == '\r') {
		i++
	}
	return i
}

func literalEnd(b []byte, i int, literal string) int {
	if !bytes.HasPrefix(b[i:], []byte(literal)) {
		return invalidOffset
	}
	return i + len(literal)
}

// skipPlainStringBytes skips bytes other than quotes, backslashes and control characters, eight at
// a time. It may stop early near the end of b.
func skipPlainStringBytes(b []byte, i int) int {
	const ones = 0x0101010101010101
	for ; i+8 <= len(b); i += 8 {
		w := binary.LittleEndian.Uint64(b[i:])
		// Test all eight bytes at once. Subtracting n from an ASCII byte sets the high bit if the
		// byte is less than n. Subtracting ' ' thus finds control characters. XOR turns a quote or
		// backslash into zero, which subtracting 1 then finds. "&^ w" excludes non-ASCII bytes.
		special := ((w - ones*' ') | ((w ^ ones*'"') - ones) | ((w ^ ones*'\\') - ones)) &^ w & (ones * 0x80)
		if special != 0 {
			return i + bits.TrailingZeros64(special)/8
		}
	}
	return i
}

func stringEnd(b []byte, i int) int {
	for {
		i = skipPlainStringBytes(b, i+1)
		switch c := byteAt(b, i); {
		case c == '"':
			return i + 1
		case c < ' ':
			return invalidOffset
		case c != '\\':
		case strings.IndexByte(`"\/bfnrt`, byteAt(b, i+1)) >= 0:
			i++
		case i+6 <= len(b) && b[i+1] == 'u' && len(bytes.TrimLeft(b[i+2:i+6], "0123456789abcdefABCDEF")) == 0:
			i += 5
		default:
			return invalidOffset
		}
	}
}

func numberEnd(b []byte, i int) int {
	if byteAt(b, i) == '-' {
		i++
	}
	if byteAt(b, i) == '0' {
		i++
	} else {
		i = digitsEnd(b, i)
	}
	if byteAt(b, i) == '.' {
		i = digitsEnd(b, i+1)
	}
	if c := byteAt(b, i); c == 'e' || c == 'E' {
		if sign := byteAt(b, i+1); sign == '+' || sign == '-' {
			i++
		}
		i = digitsEnd(b, i+1)
	}
	return i
}

// digitsEnd scans one or more digits.
func digitsEnd(b []byte, i int) int {
	end := invalidOffset
	for ; byteAt(b, i)-'0' <= 9; i++ {
		end = i + 1
	}
	return end
}

// unquote decodes a valid JSON string. The result may alias quoted.
func unquote(quoted []byte) []byte {
	if text := quoted[1 : len(quoted)-1]; bytes.IndexByte(text, '\\') < 0 && utf8.Valid(text) {
		return text
	}
	var text string
	_ = json.Unmarshal(quoted, &text) // the scanner has validated the string
	return []byte(text)
}
