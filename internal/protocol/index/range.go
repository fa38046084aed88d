package index

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
)

// Condition is the filter of an index query. Equal holds exact values for the leading fields of the
// index. From, To and Prefix restrict the next field. All values are plain text, without JSON
// quoting.
type Condition struct {
	Equal    []string
	From, To *Bound
	Prefix   string
}

// Bound is one end of a range of field values.
type Bound struct {
	Value     string
	Exclusive bool
}

// Range is an interval [Start, End) of index entries, with a scan direction. An empty End means
// that there is no upper bound.
type Range struct {
	Start, End []byte
	Reverse    bool
}

// Contains reports whether entry is within the bounds.
func (r Range) Contains(entry []byte) bool {
	return bytes.Compare(entry, r.Start) >= 0 && (len(r.End) == 0 || bytes.Compare(entry, r.End) < 0)
}

// startsAfter reports whether entry precedes r in the direction of r.
func (r Range) startsAfter(entry []byte) bool {
	if r.Reverse {
		return len(r.End) > 0 && bytes.Compare(entry, r.End) >= 0
	}
	return bytes.Compare(entry, r.Start) < 0
}

// Compare orders two entries in the direction of r.
func (r Range) Compare(a, b []byte) int {
	if r.Reverse {
		return bytes.Compare(b, a)
	}
	return bytes.Compare(a, b)
}

// After returns the part of r that follows entry in the direction of r.
func (r Range) After(entry []byte) Range {
	if r.Reverse {
		return r.intersect(nil, entry)
	}
	return r.intersect(append(slices.Clip(entry), 0), nil)
}

func (r Range) intersect(start, end []byte) Range {
	if bytes.Compare(start, r.Start) > 0 {
		r.Start = start
	}
	if len(end) > 0 && (len(r.End) == 0 || bytes.Compare(end, r.End) < 0) {
		r.End = end
	}
	return r
}

// Range returns the ascending range of the entries that satisfy c.
func (d *Definition) Range(c Condition) (r Range, err error) {
	next, used := len(c.Equal), len(c.Equal)
	if c.From != nil || c.To != nil || c.Prefix != "" {
		used++
	}
	if used > len(d.fields) {
		return r, fmt.Errorf("the query has conditions on %d fields, but the index has only %d", used, len(d.fields))
	}
	var base []byte
	// base holds the encoded values of c.Equal. extend returns base followed by the encoding of
	// text. If successor is true, it instead returns the first key after all keys with that prefix.
	// extend stores its first error in err.
	extend := func(field int, text string, successor bool) []byte {
		out, fieldErr := d.fields[field].appendValue(slices.Clip(base), d.version, text)
		if err = cmp.Or(err, fieldErr); successor {
			return prefixEnd(out)
		}
		return out
	}
	for i, text := range c.Equal {
		base = extend(i, text, false)
	}
	r = r.intersect(base, prefixEnd(base))
	if c.From != nil {
		r = r.intersect(extend(next, c.From.Value, c.From.Exclusive), nil)
	}
	if c.To != nil {
		r = r.intersect(nil, extend(next, c.To.Value, !c.To.Exclusive))
	}
	if c.Prefix != "" {
		switch f := d.fields[next]; f.Type {
		case Boolean:
			return r, fmt.Errorf("field %q is a boolean, so it cannot be queried by prefix", f.Pointer)
		case Number:
			return r, fmt.Errorf("field %q is a number, so it cannot be queried by prefix", f.Pointer)
		}
		prefix := bytes.TrimSuffix(extend(next, c.Prefix, false), []byte(terminator))
		r = r.intersect(prefix, prefixEnd(prefix))
	}
	return r, err
}

// appendValue appends the encoding of text, a value that a query supplies for field f. It returns
// an error for the user if text has the wrong type or is too long.
func (f Field) appendValue(dst []byte, v Version, text string) ([]byte, error) {
	out, ok := v.appendField(dst, f.Type, []byte(text))
	if ok && f.Type == Number {
		_, exponent := cutExponent(bytes.Trim([]byte(text), padding))
		ok = max(exponent, -exponent) <= maxQueryExponent
	}
	switch {
	case !ok && f.Type == Number:
		return nil, fmt.Errorf("field %q requires a number, such as 42 or -1.5e3, got %.100q", f.Pointer, text)
	case !ok && f.Type == Boolean:
		return nil, fmt.Errorf("field %q requires true or false, got %.100q", f.Pointer, text)
	case !ok:
		return nil, fmt.Errorf("field %q requires padded standard base64, got %.100q", f.Pointer, text)
	case len(out) > MaxTermBytes:
		return nil, fmt.Errorf("the value for field %q is too long: a query's values can have at most %d bytes in total",
			f.Pointer, MaxTermBytes)
	}
	return out, nil
}

// prefixEnd returns the smallest key that is greater than every key starting with prefix, or nil if
// there is no such key.
func prefixEnd(prefix []byte) []byte {
	for i, c := range slices.Backward(prefix) {
		if c != 0xff {
			return append(prefix[:i:i], c+1)
		}
	}
	return nil
}
