package console

import (
	"bytes"
	"encoding/json"
	"math"
	"strings"
	"testing"
)

// FuzzIndentJSON compares the indentation with that of the standard library, also for a truncated document.
func FuzzIndentJSON(f *testing.F) {
	for _, seed := range []string{
		`{"z":12345678901234567890123,"a":1.10,"z":-0e+400,"":[true,null,{},[],[[ ]]]}`,
		` \r\n [ "\u0041\/\ud800", "\\", "\"", " a , {b} : [c] ", "<ü>" ] `,
	} {
		f.Add([]byte(strings.Replace(seed, `\r\n`, "\r\n", 1)), 17)
	}
	f.Fuzz(func(t *testing.T, value []byte, cut int) {
		if !isJSONDocument(value) || bytes.Count(value, []byte("["))+bytes.Count(value, []byte("{")) > maxIndentedDepth {
			return
		}
		var want bytes.Buffer
		if err := json.Indent(&want, bytes.TrimSpace(value), "", "  "); err != nil {
			t.Fatal(err)
		}
		if got := indentJSON(value, math.MaxInt); got != want.String() {
			t.Errorf("got %s, want %s", got, &want)
		}
		if got := indentJSON(value[:uint(cut)%uint(len(value))], math.MaxInt); !strings.HasPrefix(want.String(), got) {
			t.Errorf("%s is not the start of %s", got, &want)
		}
	})
}

func TestJSONKeepsItsContent(t *testing.T) {
	nested := strings.Repeat("[", 5000) + "1,2" + strings.Repeat("]", 5000)
	for _, value := range []string{`{"z":12345678901234567890123,"a":1.10,"z":"\u0041\/"}`, "\n[1]", nested} {
		got := formatValue([]byte(value), maxShownBytes)
		if got.Form != "JSON" || got.Cut || strings.Join(strings.Fields(got.Text), "") != strings.TrimSpace(value) ||
			!strings.Contains(got.Text, "\n  ") || strings.Count(got.Text, "\n") > 2*maxIndentedDepth {
			t.Errorf("%.100s is shown as %.500v", value, got)
		}
	}
}

func TestStartOfLargeJSONIsIndented(t *testing.T) {
	got := formatValue([]byte("["+strings.Repeat("1,", maxShownBytes)+"1]"), 11)
	if want := (formattedValue{"JSON", "[\n  1,\n  1,", true}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
