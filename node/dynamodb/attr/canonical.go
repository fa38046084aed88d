package attr

import (
	"bytes"
	"encoding/base64"
	"errors"
	"sort"
	"strings"
)

// ParseAttributes builds only the named attributes of an item, and returns the [Item.Size] of the whole
// item. names must be sorted. The result does not reference data.
//
// ok is true for the output of [Item.Encode]. It implies that [ParseItem] accepts data, and that data
// differs from its canonical encoding only in white space and escapes. The caller can therefore return
// data as it is. If ok is false, the caller must use ParseItem.
func ParseAttributes(data []byte, names []string) (_ Item, size int, ok bool) {
	d := canonicalDecoder{decoder: *newDecoder(data, MaxItemBytes, ErrTooLarge)}
	item := Item{}
	var name []byte
	for more := d.beginElements("{", "}"); more; more = d.nextElement("}") {
		name = d.readNameAfter(name)
		offset, remainingBytes := d.offset, d.remainingBytes
		d.skipValue(1)
		i := sort.Search(len(names), func(i int) bool { return names[i] >= string(name) })
		if d.err == nil && i < len(names) && names[i] == string(name) {
			d.offset, d.remainingBytes = offset, remainingBytes
			item[names[i]] = d.readValue(1)
		}
	}
	if d.finish() != nil {
		return nil, 0, false
	}
	return item, MaxItemBytes - d.remainingBytes, true
}

// canonicalDecoder validates and measures values without building them. It requires names and the
// elements of sets to be in ascending order, which rules out duplicates without remembering them.
type canonicalDecoder struct {
	decoder
	binary []byte // reused for binary values
}

var (
	errNotCanonical = errors.New("the item is not in its canonical encoding")
	strictBase64    = base64.StdEncoding.Strict()
)

func (d *canonicalDecoder) require(isCanonical bool) {
	if !isCanonical {
		d.recordError(errNotCanonical)
	}
}

// readNameAfter reads a name that must sort after previous, and the colon that follows it.
func (d *canonicalDecoder) readNameAfter(previous []byte) []byte {
	name := d.readString()
	if len(name) > 0 && len(d.scratch) > 0 && &name[0] == &d.scratch[0] {
		name = bytes.Clone(name) // the next string with escapes would overwrite it
	}
	d.require(string(name) > string(previous) && len(name) <= maxNameBytes && d.acceptExact(":"))
	d.consumeBudget(len(name))
	return name
}

// skipValue is the counterpart of decoder.readValue.
func (d *canonicalDecoder) skipValue(level int) {
	d.require(level <= MaxDepth && d.acceptExact("{"))
	if level > 1 {
		d.consumeBudget(elementOverheadBytes)
	}
	t := d.readDataType()
	d.require(d.acceptExact(":"))
	switch t {
	case String, Number, Binary:
		d.skipText(t)
	case Bool, Null:
		d.readValueOfType(t, level)
	case Map:
		d.consumeBudget(ContainerOverheadBytes)
		var name []byte
		for more := d.beginElements("{", "}"); more; more = d.nextElement("}") {
			name = d.readNameAfter(name)
			d.skipValue(level + 1)
		}
	case List:
		d.consumeBudget(ContainerOverheadBytes)
		for more := d.beginElements("[", "]"); more; more = d.nextElement("]") {
			d.skipValue(level + 1)
		}
	default:
		d.skipSet(t.SetElementType())
	}
	d.require(d.acceptExact("}"))
}

func (d *canonicalDecoder) skipSet(elementType Type) {
	d.expect("[")
	previous := append(make([]byte, 0, 64), d.skipText(elementType)...)
	for d.nextElement("]") {
		text := d.skipText(elementType)
		if elementType == Number {
			d.require(compareNumbers(string(previous), string(text)) < 0)
		} else {
			d.require(bytes.Compare(previous, text) < 0)
		}
		previous = append(previous[:0], text...)
	}
}

// skipText is the counterpart of decoder.readText. The result is valid until the next string is read.
func (d *canonicalDecoder) skipText(t Type) []byte {
	text := d.readString()
	switch t {
	case Number:
		d.require(isNormalizedNumber(text))
		d.consumeBudget(textSize(t, string(text)))
		return text
	case Binary:
		var err error
		d.binary, err = strictBase64.AppendDecode(d.binary[:0], text)
		d.require(err == nil && strictBase64.EncodedLen(len(d.binary)) == len(text))
		text = d.binary
	}
	d.consumeBudget(len(text))
	return text
}

// isNormalizedNumber reports whether ParseNumber accepts text and leaves it unchanged.
func isNormalizedNumber(text []byte) bool {
	if len(text) > maxDigits { // only such a number can exceed the limits on precision and magnitude
		number, err := ParseNumber(string(text))
		return err == nil && number.Text == string(text)
	}
	unsigned, isNegative := strings.CutPrefix(string(text), "-")
	whole, fraction, hasPoint := strings.Cut(unsigned, ".")
	switch {
	case whole == "" || !allDigits(whole) || !allDigits(fraction):
		return false
	case hasPoint && (fraction == "" || strings.HasSuffix(fraction, "0")):
		return false
	case whole == "0":
		return hasPoint || !isNegative
	}
	return whole[0] != '0'
}
