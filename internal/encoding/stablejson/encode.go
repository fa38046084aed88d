package stablejson

import (
	"bytes"
	"encoding/json"
)

// Encode appends the JSON of v and a newline to out. It escapes neither HTML nor the separators U+2028
// and U+2029, so a compact json.RawMessage that has only the required escapes keeps its bytes.
func Encode(out *bytes.Buffer, v any) error {
	start := out.Len()
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return err
	}
	// Go 1.26 escapes the separators only in Go strings. Go 1.27 also escapes them in raw messages and in
	// the result of MarshalJSON.
	out.Truncate(start + len(unescapeSeparators(out.Bytes()[start:])))
	return nil
}

// unescapeSeparators replaces the escapes of U+2028 and U+2029 in valid JSON. It overwrites text.
func unescapeSeparators(text []byte) []byte {
	if !bytes.Contains(text, []byte(`\u202`)) {
		return text
	}
	out := text[:0]
	for {
		plain, escape, found := bytes.Cut(text, []byte(`\`))
		out = append(out, plain...)
		switch {
		case !found:
			return out
		case bytes.HasPrefix(escape, []byte("u2028")):
			out, text = append(out, "\u2028"...), escape[len("u2028"):]
		case bytes.HasPrefix(escape, []byte("u2029")):
			out, text = append(out, "\u2029"...), escape[len("u2029"):]
		default:
			out, text = append(out, '\\', escape[0]), escape[1:]
		}
	}
}
