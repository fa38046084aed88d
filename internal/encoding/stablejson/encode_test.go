package stablejson

import (
	"bytes"
	"encoding/json"
	"testing"
)

func TestEncodeUsesOnlyRequiredEscapes(t *testing.T) {
	pieces := map[string]string{
		"": "", "\u2028": "\u2028", "\u2029": "\u2029", "u2028": "u2028", "<": "<", `\`: `\\`, `"`: `\"`, "\x00": `\u0000`,
	}
	for first, firstJSON := range pieces {
		for second, secondJSON := range pieces {
			const prefix = `\u2028`
			quoted := `"` + firstJSON + secondJSON + `"`
			out := bytes.NewBufferString(prefix)
			if err := Encode(out, []any{first + second, json.RawMessage(quoted)}); err != nil {
				t.Fatal(err)
			}
			if want := prefix + "[" + quoted + "," + quoted + "]\n"; out.String() != want {
				t.Errorf("got %q, want %q", out, want)
			}
		}
	}
}
