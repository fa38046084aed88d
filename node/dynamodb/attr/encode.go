package attr

import (
	"encoding/base64"
	"slices"
	"strconv"
)

// Encode returns the item's canonical DynamoDB JSON: names are sorted, there is no white space,
// and strings have only the escapes that JSON requires. A nil item encodes as {}. The caller owns
// the result.
func (item Item) Encode() []byte {
	const syntaxBytes = 24 // estimated JSON punctuation and type name per attribute
	return appendItem(make([]byte, 0, item.Size()+syntaxBytes*len(item)+len("{}")), item)
}

// MarshalJSON is like [Item.Encode], but encodes a nil item as null.
func (item Item) MarshalJSON() ([]byte, error) {
	if item == nil {
		return []byte("null"), nil
	}
	return item.Encode(), nil
}

// MarshalJSON returns the canonical DynamoDB JSON of v, or null if v is missing.
func (v Value) MarshalJSON() ([]byte, error) { return appendValue(nil, v), nil }

func appendItem(out []byte, item Item) []byte {
	names := make([]string, 0, 16)
	for name := range item {
		names = append(names, name)
	}
	slices.Sort(names)
	out = append(out, '{')
	for i, name := range names {
		out = append(appendString(appendCommaUnlessFirst(out, i), name), ':')
		out = appendValue(out, item[name])
	}
	return append(out, '}')
}

func appendValue(out []byte, v Value) []byte {
	if v.IsMissing() {
		return append(out, "null"...)
	}
	out = append(appendString(append(out, '{'), string(v.Type)), ':')
	switch v.Type {
	case String, Number, Binary:
		out = appendText(out, v.Type, v.Text)
	case Bool:
		out = strconv.AppendBool(out, v.Bool)
	case Null:
		out = append(out, "true"...)
	case Map:
		out = append(out, '{')
		for i, entry := range v.Map() {
			out = append(appendString(appendCommaUnlessFirst(out, i), entry.Name), ':')
			out = appendValue(out, entry.Value)
		}
		out = append(out, '}')
	case List:
		out = append(out, '[')
		for i, element := range v.List() {
			out = appendValue(appendCommaUnlessFirst(out, i), element)
		}
		out = append(out, ']')
	default:
		out = append(out, '[')
		for i, text := range v.Set() {
			out = appendText(appendCommaUnlessFirst(out, i), v.Type.SetElementType(), text)
		}
		out = append(out, ']')
	}
	return append(out, '}')
}

// appendCommaUnlessFirst appends the separator that precedes the element with the given index.
func appendCommaUnlessFirst(out []byte, index int) []byte {
	if index > 0 {
		return append(out, ',')
	}
	return out
}

func appendText(out []byte, t Type, text string) []byte {
	if t == Binary {
		return append(base64.StdEncoding.AppendEncode(append(out, '"'), []byte(text)), '"')
	}
	return appendString(out, text)
}

func appendString(out []byte, text string) []byte {
	const hexDigits = "0123456789abcdef"
	out = append(out, '"')
	start := 0
	for i := range len(text) {
		c := text[i]
		if !needsEscape[c] {
			continue
		}
		out = append(out, text[start:i]...)
		start = i + 1
		if k := slices.Index(escapedBytes, c); k >= 0 {
			out = append(out, '\\', escapeLetters[k])
		} else {
			out = append(out, '\\', 'u', '0', '0', hexDigits[c>>4], hexDigits[c&0xf])
		}
	}
	return append(append(out, text[start:]...), '"')
}
