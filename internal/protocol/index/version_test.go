package index

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func mustCompile(t testing.TB, v Version, fields ...Field) *Definition {
	t.Helper()
	d, err := CompileVersion(v, fields...)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestNumberSpellings(t *testing.T) {
	original := mustCompile(t, Original, Field{Type: Number})
	extended := mustCompile(t, Extended, Field{Type: Number})
	for text, number := range map[string]string{
		".097": "0.097", "-.5": "-0.5", "012": "12", "+5": "5", "5.": "5", " 7\t": "7", "+00.50E+01": "5", "5.e2": "500", "-00": "0",
		"": "", " ": "", ".": "", "+": "", "+-5": "", "1,000": "", "1 0": "", "e5": "", ".e1": "", "5e": "", "NaN": "", "0x10": "", "٣": "",
	} {
		quoted := []byte(strconv.Quote(text))
		if _, ok := original.AppendTerm(nil, quoted); ok {
			t.Errorf("the original version indexes %q", text)
		}
		want, _ := original.AppendTerm(nil, []byte(number))
		if got, _ := extended.AppendTerm(nil, quoted); !bytes.Equal(got, want) {
			t.Errorf("the term of %q is %x, want %x", text, got, want)
		}
		if r, _ := extended.Range(Condition{Equal: []string{text}}); !bytes.Equal(r.Start, want) {
			t.Errorf("a query for %q starts at %x, want %x", text, r.Start, want)
		}
	}
}

func TestTerms(t *testing.T) {
	tags := []Field{{"/t/*", String}}
	for _, test := range []struct {
		version     Version
		fields      []Field
		value, want string
		outcome     Outcome
	}{
		{Extended, tags, `{"t":[ "b" , "a",1,null,["c"],"b" ]}`, "a; b;", Indexed},
		{Original, tags, `{"t":["a"]}`, "", MissingField},
		{Original, tags, `{"t":{"*":"a","x":"b"}}`, "a;", Indexed},
		{Extended, tags, `{"t":{"*":"a","x":"b"}}`, "a;", Indexed},
		{Extended, tags, `{"t":[ ]}`, "", MissingField},
		{Extended, tags, `{"t":null}`, "", MissingField},
		{Extended, tags, `{"t":"a"}`, "", WrongType},
		{Extended, tags, `{"t":[1]}`, "", WrongType},
		{Extended, tags, `{"t":["a"]`, "", NotJSON},
		{Extended, []Field{{"/0/*", String}, {"/1/*", String}}, `[["a","b"],["x","y"]]`, "a;x; a;y; b;x; b;y;", Indexed},
		{Extended, []Field{{"/*", Boolean}}, `[true,"FALSE","True"]`, "\x01; \x02;", Indexed},
		{Extended, []Field{{"/*", Boolean}}, `[1,"yes",""]`, "", WrongType},
	} {
		terms, outcome := mustCompile(t, test.version, test.fields...).Terms([]byte(test.value), 0)
		got := strings.ReplaceAll(string(bytes.Join(terms, []byte(" "))), terminator, ";")
		if got != test.want || outcome != test.outcome {
			t.Errorf("%+v: got %q and outcome %d", test, got, outcome)
		}
	}
}

func TestElementLimits(t *testing.T) {
	const termBytes = 4 + len(terminator)
	for _, test := range []struct {
		fields, elements, keyBytes int
		overflows                  bool
	}{
		{1, 1024, 64 - termBytes, false},
		{1, 1024, 65 - termBytes, true},
		{1, 1, MaxEntriesBytes, false},
		{1, 1025, 0, true},
		{2, 32, 0, false},
		{2, 33, 0, true},
		{MaxFields, 9999, 0, true},
	} {
		var elements []string
		for i := range test.elements {
			elements = append(elements, fmt.Sprintf(`"%04d"`, i))
		}
		d := mustCompile(t, Extended, slices.Repeat([]Field{{"/*", String}}, test.fields)...)
		terms, outcome := d.Terms([]byte("["+strings.Join(elements, ",")+"]"), test.keyBytes)
		want := int(math.Pow(float64(test.elements), float64(test.fields)))
		if test.overflows {
			want = 1
		}
		if outcome != Indexed || len(terms) != want || OverflowRange().Contains(terms[0]) != test.overflows {
			t.Errorf("%+v: got %d terms and outcome %d", test, len(terms), outcome)
		}
	}
}

// referenceTerms returns the terms of the strings at path in a decoded document.
func referenceTerms(document any, path ...string) (terms [][]byte) {
	switch v := document.(type) {
	case string:
		if len(path) == 0 {
			term, _ := Extended.appendField(nil, String, []byte(v))
			return [][]byte{term}
		}
	case map[string]any:
		if len(path) > 0 {
			return referenceTerms(v[path[0]], path[1:]...)
		}
	case []any:
		if len(path) > 0 && path[0] == "*" {
			for _, element := range v {
				terms = append(terms, referenceTerms(element, path[1:]...)...)
			}
		}
	}
	return terms
}

func FuzzWildcardTerms(f *testing.F) {
	f.Add([]byte(`{"a":[{"b":["x","y]"]}, {"b":["lost"],"b":{"*":"z"}} ,3,{"b":[ ]}]}`))
	f.Add([]byte(`{"a":[{"b":["lost"]}],"a":{"\u002a":{"b":["x",null,"x"]}}}`))
	d := mustCompile(f, Extended, Field{"/a/*/b/*", String})
	f.Fuzz(func(t *testing.T, value []byte) {
		value = value[:min(len(value), MaxElements)]
		var document any
		_ = json.Unmarshal(bytes.TrimPrefix(value, []byte("\ufeff")), &document) // a syntax error leaves it nil
		want := referenceTerms(document, "a", "*", "b", "*")
		slices.SortFunc(want, bytes.Compare)
		want = slices.CompactFunc(want, bytes.Equal)
		if got, _ := d.Terms(value, 0); !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestStoredNumbersAreStable(t *testing.T) {
	got := fmt.Sprint(Original, Extended, String, Number, Base64, Boolean,
		Indexed, NotJSON, MissingField, WrongType, TooLarge, TooManyElements)
	if want := "0 1 1 2 3 4 0 1 2 3 4 5"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
