package httpapi

import (
	"fmt"
	"strings"
	"testing"
)

// These results must not depend on the Go release's implementation of encoding/json.
func TestDecodeJSONVerdicts(t *testing.T) {
	const accepted = "<nil>"
	for item, want := range map[string]string{
		`null`:                            accepted,
		`{"SORT_KEY":"a"}`:                accepted,
		`{"sort_key_base64":"Y\r\nQ=="}`:  accepted,
		`{"sortkey":"a"}`:                 `unknown field "sortkey"`,
		`{"sort_key":"a","Sort_Key":"b"}`: "duplicate field",
		`{"sort_key":"\ud800"}`:           "unpaired surrogate",
		"{\"sort_key\":\"\xff\"}":         "must be UTF-8",
		`{"sort_key_base64":"YQ"}`:        "illegal base64 data",
		`{"sort_key_base64":[256]}`:       "in sort_key_base64",
		`{"sort_key":1}`:                  "in sort_key",
		`1`:                               "unexpected number at offset 11 in items",
		`{"sort_key":"`:                   "unexpected EOF",
		`{}]}`:                            "after the object",
	} {
		var body struct {
			Items []keyJSON `json:"items"`
		}
		if err := decodeJSON([]byte(`{"items":[`+item+`]}`), &body); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", item, err, want)
		}
	}
}
