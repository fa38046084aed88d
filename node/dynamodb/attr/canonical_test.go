package attr

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// checkParsersAgree compares ParseAttributes with ParseItem. Bit i of selection selects the item's
// attribute number i.
func checkParsersAgree(t *testing.T, data []byte, selection uint8) {
	t.Helper()
	whole, err := ParseItem(data)
	names, want := []string{"absent"}, Item{}
	for i, name := range slices.Sorted(maps.Keys(whole)) {
		if selection>>(i%8)&1 == 1 || name == "absent" {
			names, want[name] = append(names, name), whole[name]
		}
	}
	slices.Sort(names)
	got, size, ok := ParseAttributes(data, names)
	switch {
	case err != nil && ok:
		t.Fatalf("%.200q: accepted, although ParseItem fails: %v", data, err)
	case err != nil:
		return
	case ok:
		var stored, canonical any
		if json.Unmarshal(data, &stored) != nil || json.Unmarshal(whole.Encode(), &canonical) != nil ||
			!reflect.DeepEqual(stored, canonical) {
			t.Fatalf("%.200q: accepted, although its canonical encoding is %.200q", data, whole.Encode())
		}
	default:
		if got, size, ok = ParseAttributes(whole.Encode(), names); !ok {
			t.Fatalf("%.200q: rejected, although it is canonical", whole.Encode())
		}
	}
	if size != whole.Size() || !reflect.DeepEqual(got, want) {
		t.Fatalf("%.200q: got %.200s and size %d, want %.200s and %d", data, got.Encode(), size, want.Encode(), whole.Size())
	}
}

// nearlyCanonicalValues lie on both sides of each check in canonicalDecoder.
func nearlyCanonicalValues() []string {
	values := []string{
		`{"M":{"a":{"S":""},"a":{"S":""}}}`, `{"M":{"b":{"S":""},"a":{"S":""}}}`, `{"M":{"":{"S":""}}}`,
		`{"M":{"\n":{"S":"\t"},"\n":{"S":""}}}`, `{"M":{"\t":{"S":"\r"},"\n":{"S":""}}}`, `{"S":""},"\u0061":{"S":""}`,
		`{"SS":[]}`, `{"SS":["",""]}`, `{"SS":["\n","\n"]}`, `{"SS":["\t","\n"]}`, `{"SS":["b","a"]}`,
		`{"NS":["1","1"]}`, `{"NS":["10","9"]}`, `{"NS":["-1","-2"]}`, `{"NS":["1","x"]}`, `{"BS":["AA==","AA=="]}`,
		`{"B":"AB=="}`, `{"B":"AA"}`, `{"B":"AA\n=="}`, `{"NULL":false}`, `{"BOOL":1}`, `{"S":null}`, `{"S":"a","N":null}`,
		`{"S":"a","N":"1"}`, `{"X":["a"]}`, `{}`, `null`, `{"L":[{"S":""},]}`, `{"S":""}}`, "{\"S\":\"\xff\"}",
	}
	for _, number := range []string{
		"", "-", "0", "-0", "00", "01", "+1", "1.", ".5", "0.5", "-0.05", "1.0", "0.0", "100", "1e2", "1.2.3", "--1",
		strings.Repeat("1", 38), strings.Repeat("1", 39), "1" + zeros[:125], "1" + zeros[:126], "0" + strings.Repeat("1", 38),
		"0." + zeros[:129] + "1", "0." + zeros + "1",
	} {
		values = append(values, `{"N":"`+number+`"}`)
	}
	for _, depth := range []int{MaxDepth - 1, MaxDepth} {
		values = append(values, strings.Repeat(`{"L":[`, depth)+`{"S":""}`+strings.Repeat(`]}`, depth))
	}
	for _, c := range validValues {
		values = append(values, c.input, c.canonical)
	}
	return values
}

func FuzzParseAttributes(f *testing.F) {
	for _, value := range nearlyCanonicalValues() {
		f.Add(itemJSONWith(value), uint8(0))
		f.Add([]byte(`{"a":`+value+`,"k":{"N":"1"},"z":`+value+`}`), uint8(3))
	}
	f.Fuzz(checkParsersAgree)
}

func TestParsersAgreeOnRandomItems(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for range long.Rounds(10000) {
		data := randomValue(t, rng, Map).AsItem().Encode()
		checkParsersAgree(t, data, uint8(rng.Uint32()))
		data[rng.IntN(len(data))] = data[rng.IntN(len(data))]
		checkParsersAgree(t, data, uint8(rng.Uint32()))
	}
}

func TestParsersAgreeOnSizeLimits(t *testing.T) {
	for extra := range 2 {
		checkParsersAgree(t, itemJSONWith(`{"S":"`+strings.Repeat("x", MaxItemBytes-1+extra)+`"}`), 0)
		checkParsersAgree(t, []byte(`{"`+strings.Repeat("x", maxNameBytes+extra)+`":{"S":""}}`), 0)
	}
}

func TestSkippedAttributesAreNotAllocated(t *testing.T) {
	const element = `{"M":{"b":{"B":"AP8="},"n":{"N":"#"},"ns":{"NS":["1","2.5"]},"s":{"S":"@\n"},"ss":{"SS":["a","b"]}}}`
	allocations := func(numElements int) float64 {
		data := []byte(`{"k":{"S":"key"},"v":{"L":[` + series(element, numElements) + `]}}`)
		return testing.AllocsPerRun(5, func() {
			if _, _, ok := ParseAttributes(data, []string{"k"}); !ok {
				t.Fatal("the item was rejected")
			}
		})
	}
	if few, many := allocations(1), allocations(1000); many > few {
		t.Errorf("1,000 elements take %v allocations, and one takes %v", many, few)
	}
}
