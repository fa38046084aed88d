package stablejson

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
)

var encodeOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false), jsontext.EscapeForJS(false))

// Encode appends the JSON of v and a newline to out. It escapes neither HTML nor the separators U+2028
// and U+2029, so a compact json.RawMessage keeps its bytes. After an error, out is unchanged.
func Encode(out *bytes.Buffer, v any) error {
	start := out.Len()
	if err := jsonv2.MarshalWrite(out, v, encodeOptions); err != nil {
		out.Truncate(start)
		return err
	}
	return out.WriteByte('\n')
}
