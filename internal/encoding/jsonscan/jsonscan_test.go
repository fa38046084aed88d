package jsonscan

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"
)

type embedded struct{ Names map[string]string }

type document struct {
	embedded
	Items []*struct {
		Key []byte `json:"key,omitempty"`
	}
	Words []string
	Raw   json.RawMessage
}

func TestCheck(t *testing.T) {
	for text, want := range map[string]string{
		`{"Names":{"a":"","A":""},"Raw":{"a":1,"a":2},"Items":null}`:  "<nil>",
		`{"Items":[` + strings.Repeat("{},", MaxObjects-1) + `{}]}`:   "<nil>",
		`{"Items":[` + strings.Repeat("{},", MaxObjects) + `{}]}`:     "Items has more than 1000 elements",
		`{"Words":[` + strings.Repeat("0,", maxEntries) + `0]}`:       "Words has more than 262144 elements",
		`{"Names":{` + strings.Repeat(`"":0,`, maxEntries) + `"":0}}`: "Names has more than 262144 elements",
		`{"Names":{"a":"","\u0061":""}}`:                              "Names.a is a duplicate field",
		`{"x":1, "items" : [{}, {"key":"\\", "KEY":""}]}`:             "items[1].KEY is a duplicate field",
		`{"Raw":["\ud83d","\ude00"]}`:                                 "Raw contains an unpaired surrogate",
	} {
		if got := fmt.Sprint(Check([]byte(text), new(document))); got != want {
			t.Errorf("%.80s: got %s, want %s", text, got, want)
		}
	}
}

func TestCheckDecodesValuesOfLongKeys(t *testing.T) {
	key := strings.Repeat("k", longKeyBytes)
	for value, want := range map[string]string{
		`{"Words":["a"]}`: "<nil>",
		`null`:            "<nil>",
		`{"Words":[1,1]}`: key[:100] + " contains an unexpected number",
		`{"x":1,"y":1}`:   `json: unknown field "x"`,
	} {
		if got := fmt.Sprint(Check([]byte(`{"`+key+`":`+value+`}`), new(map[string]document))); got != want {
			t.Errorf("%s: got %s, want %s", value, got, want)
		}
	}
}

// FuzzScan compares the package with encoding/json.
func FuzzScan(f *testing.F) {
	for _, seed := range []string{
		` { "a\"" : [1, {"b":"]\\"}] , "" : null } `, `[ 1 ,"x,",[[]],{} ]`, `{}`, `[ ]`, `{"a`, `{"a":`, `"\`,
		`"\ud83d\uDE00"`, `"\\ud83d"`, `"\ud83d"`, `"\ude00\ud83d"`, `"\ud83d\n"`, `"\ud83d\ud83d\ude00"`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		_ = Check(text, new(document))
		members := map[string]json.RawMessage{}
		for name, value := range Members(text) {
			members[string(Unquote(name))] = value
		}
		var elements []json.RawMessage
		for _, value := range Elements(text) {
			elements = append(elements, value)
		}
		unpaired := HasUnpairedSurrogate(text)
		if !json.Valid(text) || !utf8.Valid(text) {
			return
		}
		var object map[string]json.RawMessage
		var array []json.RawMessage
		_ = json.Unmarshal(text, &object)
		_ = json.Unmarshal(text, &array)
		if fmt.Sprint(members, elements) != fmt.Sprint(object, array) {
			t.Errorf("got %s and %s, want %s and %s", members, elements, object, array)
		}
		var s string
		literal := strings.Contains(strings.ToLower(fmt.Sprintf("%+q", text)), "ufffd")
		if json.Unmarshal(text, &s) == nil && !literal && unpaired != strings.ContainsRune(s, utf8.RuneError) {
			t.Errorf("HasUnpairedSurrogate returned %v for %q", unpaired, s)
		}
	})
}
