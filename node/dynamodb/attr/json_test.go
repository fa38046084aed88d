package attr

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

func itemJSONWith(value string) []byte { return []byte(`{"a":` + value + `}`) }

var validValues = []struct {
	input, canonical string
	size             int
}{
	{` { "S" : "" } `, `{"S":""}`, 0},
	{`{"\u0053":"<\/\u00E9\ud83d\ude00\u000a\u0001\"\\"}`, `{"S":"</é😀\n\u0001\"\\"}`, 12},
	{`{"N":"01.2030e2"}`, `{"N":"120.3"}`, 3},
	{`{"S":null,"N":"1e3","L":null}`, `{"N":"1000"}`, 2},
	{`{"B":"AP8="}`, `{"B":"AP8="}`, 2},
	{`{"BOOL":false}`, `{"BOOL":false}`, 1},
	{`{"NULL":true}`, `{"NULL":true}`, 1},
	{`{"M":{"z":{"L":[]},"b":{"M":{}}}}`, `{"M":{"b":{"M":{}},"z":{"L":[]}}}`, 13},
	{`{"L":[{"S":"z"}, {"N":"-0"}]}`, `{"L":[{"S":"z"},{"N":"0"}]}`, 7},
	{`{"SS":["b","","a"]}`, `{"SS":["","a","b"]}`, 2},
	{`{"NS":["10","9.0","-1"]}`, `{"NS":["-1","9","10"]}`, 6},
	{`{"BS":["/w==","AA=="]}`, `{"BS":["AA==","/w=="]}`, 2},
}

func TestCanonicalEncodingAndSize(t *testing.T) {
	for _, c := range validValues {
		item, err := ParseItem(itemJSONWith(c.input))
		if err != nil || string(item.Encode()) != string(itemJSONWith(c.canonical)) || item.Size() != 1+c.size {
			t.Errorf("%s: got %s of size %d, %v", c.input, item.Encode(), item.Size(), err)
		}
	}
}

func TestInvalidValues(t *testing.T) {
	for malformed, values := range map[bool][]string{
		true: {
			``, `"x"`, `[]`, `{"S":1}`, `{"N":1}`, `{"BOOL":"true"}`, `{"L":{}}`, `{"M":[]}`, `{"SS":"a"}`,
			`{"SS":[null]}`, `{"SS":["a",]}`, `{"S":"a",}`, `{"S":"a"}}`, `{"S":"a"},"a":{"S":"b"}`,
			`{"M":{"k":{"S":""},"a":{"S":""},"k":{"S":""}}}`,
			`{"B":"AA"}`, `{"B":"AA\n=="}`, `{"B":"!!!!"}`, `{"S":"\x"}`, `{"S":"\u+123"}`,
			`{"S":"\ud800"}`, `{"S":"\udc00\ud800"}`, `{"S":"\ud800\u0041"}`, `{"S":"\ud800\n"}`,
			"{\"S\":\"\xff\"}", "{\"S\":\"\xed\xa0\x80\"}", "{\"S\":\"\n\"}",
		},
		false: {
			`null`, `{}`, `{"S":null}`, `{"s":"a"}`, `{"S":"a","N":"1"}`, `{"NULL":false}`, `{"N":""}`,
			`{"SS":[]}`, `{"NS":[]}`, `{"BS":[]}`, `{"SS":["a","b","a"]}`, `{"NS":["1","1.0"]}`,
			`{"BS":["",""]}`, `{"NS":["x"]}`, `{"L":[null]}`, `{"M":{"":{"S":"a"}}}`,
		},
	} {
		for _, value := range values {
			if _, err := ParseItem(itemJSONWith(value)); err == nil || errors.Is(err, ErrMalformed) != malformed {
				t.Errorf("%q: got %v, want an error with malformed=%t", value, err, malformed)
			}
		}
	}
}

func TestTruncatedItemsAreMalformed(t *testing.T) {
	for _, c := range validValues {
		data := itemJSONWith(c.input)
		for n := range data {
			if _, err := ParseItem(data[:n]); !errors.Is(err, ErrMalformed) {
				t.Errorf("%q: got %v", data[:n], err)
			}
		}
	}
}

func TestJSONInterfaces(t *testing.T) {
	for _, text := range []string{
		`{"I":null,"V":null,"S":null}`,
		`{"I":{},"V":{"L":[]},"S":{}}`,
		`{"I":{"a":{"N":"1"}},"V":{"BOOL":true},"S":{":v":{"S":"x"}}}`,
	} {
		var request struct {
			I Item
			V Value
			S Substitutions
		}
		if err := json.Unmarshal([]byte(text), &request); err != nil {
			t.Fatal(err)
		}
		if got, err := json.Marshal(request); err != nil || string(got) != text {
			t.Errorf("got %s, %v; want %s", got, err, text)
		}
	}
	for _, target := range []any{new(Item), new(Value), new(Substitutions)} {
		if err := json.Unmarshal([]byte(`[]`), target); !errors.Is(err, ErrMalformed) {
			t.Errorf("%T: got %v", target, err)
		}
	}
}

func randomValue(t *testing.T, rng *rand.Rand, dataType Type) Value {
	v := Value{Type: dataType}
	child := func() Value { return randomValue(t, rng, allTypes[rng.IntN(len(allTypes))]) }
	switch dataType {
	case Number:
		return mustNumber(t, randomNumber(rng))
	case StringSet, NumberSet, BinarySet:
		element := dataType.SetElementType()
		return SetOf([]Value{randomValue(t, rng, element), randomValue(t, rng, element)})
	case Bool:
		v.Bool = rng.IntN(2) == 0
	case Map:
		v = MapOf(nil)
	case List:
		v = ListOf(nil)
	}
	for range rng.IntN(5) {
		switch dataType {
		case String:
			v.Text += string(rune(rng.IntN(128) << (6 * rng.IntN(3))))
		case Binary:
			v.Text += string([]byte{byte(rng.Uint32())})
		case List:
			v = ListOf(append(v.List(), child()))
		case Map:
			item := v.AsItem()
			item["k"+randomValue(t, rng, String).Text] = child()
			v = item.AsValue()
		}
	}
	return v
}

// checkRoundTrip checks that item survives encoding and decoding, and that the decoder counts
// exactly the item's size against its limit.
func checkRoundTrip(t *testing.T, item Item) {
	t.Helper()
	data := item.Encode()
	d := newDecoder(data, item.Size(), ErrTooLarge)
	got, err := d.readTopLevelItem()
	if err != nil || d.remainingBytes != 0 || !reflect.DeepEqual(got, item) || !json.Valid(data) {
		t.Fatalf("%s: got %s with %d bytes left, %v", data, got.Encode(), d.remainingBytes, err)
	}
	if err := item.Validate(); err != nil {
		t.Fatalf("%s: %v", data, err)
	}
}

func TestRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range long.Rounds(10000) {
		checkRoundTrip(t, randomValue(t, rng, Map).AsItem())
	}
}

func FuzzParseItem(f *testing.F) {
	for _, c := range validValues {
		f.Add(itemJSONWith(c.input))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		item, err := ParseItem(data)
		if err != nil {
			return
		}
		checkRoundTrip(t, item)
		var reference map[string]struct{ S string }
		if err := json.Unmarshal(data, &reference); err != nil {
			t.Fatalf("accepted invalid JSON: %v", err)
		}
		for name, want := range reference {
			if v := item[name]; v.IsMissing() || v.Type == String && v.Text != want.S {
				t.Fatalf("%q = %v, want %q", name, v, want.S)
			}
		}
	})
}

func BenchmarkParseAndEncode(b *testing.B) {
	data := []byte(`{"id":{"S":"user-1"},"n":{"N":"12.5"},"body":{"S":"` + strings.Repeat("x", 1000) + `"}}`)
	b.ReportAllocs()
	for b.Loop() {
		item, _ := ParseItem(data)
		item.Encode()
	}
}
