package expr

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

func mustDecodeJSON[T any](text string) (v T) {
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		panic(fmt.Sprintf("%s: %v", text, err))
	}
	return v
}

// itemFromJSON converts an ordinary JSON object to an item. Nested objects such as {"NS":["1"]} and
// {"B":""} keep their DynamoDB meaning.
func itemFromJSON(text string) attr.Item { return valueFromJSON(mustDecodeJSON[any](text)).AsItem() }

func valueFromJSON(x any) (v attr.Value) {
	switch x := x.(type) {
	case string:
		return attr.Value{Type: attr.String, Text: x}
	case float64:
		return mustDecodeJSON[attr.Value](fmt.Sprintf(`{"N":"%g"}`, x))
	case bool:
		return attr.Value{Type: attr.Bool, Bool: x}
	case []any:
		v = attr.ListOf(nil)
		for _, element := range x {
			v = attr.ListOf(append(v.List(), valueFromJSON(element)))
		}
	case map[string]any:
		if data, _ := json.Marshal(x); v.UnmarshalJSON(data) == nil {
			return v
		}
		item := attr.Item{}
		for name, element := range x {
			item[name] = valueFromJSON(element)
		}
		v = item.AsValue()
	default:
		v.Type = attr.Null
	}
	return v
}

var (
	testNames  = map[string]string{"#n": "n", "#dot": "x.y"}
	testValues = itemFromJSON(`{":1":1, ":2":2, ":3":3, ":10":10, ":huge":9e125, ":a":"a", ":ab":"ab", ":b":"b",
		":text2":"2", ":N":"N", ":bin":{"B":"YQ=="}, ":true":true, ":null":null, ":list":[7], ":map":{"k":1},
		":ns":{"NS":["2","10"]}, ":ss":{"SS":["a"]}}`)
	testItem = itemFromJSON(`{"n":2, "s":"ab", "u":"ü😀", "b":{"B":"YWI="}, "t":true, "z":null, "x.y":1,
		"l":[1,"a",{"k":1}], "m":{"k":1}, "ns":{"NS":["10","2"]}, "ss":{"SS":["ab","b"]}}`)
	placeholderPattern = regexp.MustCompile(`[#:]\w+`)
)

// referencedEntries returns the entries of all that occur in text, or nil if there are none.
func referencedEntries[V any](text string, all map[string]V) map[string]V {
	subset := map[string]V{}
	for _, placeholder := range placeholderPattern.FindAllString(text, -1) {
		if v, ok := all[placeholder]; ok {
			subset[placeholder] = v
		}
	}
	if len(subset) == 0 {
		return nil
	}
	return subset
}

func parserFor(text string) *Parser {
	return NewParser(referencedEntries(text, testNames), referencedEntries(text, testValues))
}

func parseCondition(text string) (*Condition, error) {
	p := parserFor(text)
	return p.Condition("FilterExpression", &text), p.Finish()
}

func parseUpdate(text string) (*Update, error) {
	p := parserFor(text)
	return p.Update(&text), p.Finish()
}

func parseProjection(text string) (*Projection, error) {
	p := parserFor(text)
	return p.Projection(&text), p.Finish()
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// checkError requires an error that contains want, or no error if want is empty.
func checkError(t *testing.T, input string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%.100s: got error %v, want %q", input, err, want)
	}
}

// checkErrors calls run with inputs that are grouped by their expected error.
func checkErrors[T any](t *testing.T, run func(string) (T, error), cases map[string][]string) {
	t.Helper()
	for want, inputs := range cases {
		for _, input := range inputs {
			_, err := run(input)
			checkError(t, input, err, want)
		}
	}
}

func checkItem(t *testing.T, input string, got attr.Item, want string) {
	t.Helper()
	if text := must(json.Marshal(got)); string(text) != string(must(json.Marshal(itemFromJSON(want)))) {
		t.Errorf("%s: got %s, want %s", input, text, want)
	}
}

// numberedList joins count copies of format, which contains one %d, with commas.
func numberedList(format string, count int) string {
	parts := make([]string, count)
	for i := range parts {
		parts[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(parts, ",")
}
