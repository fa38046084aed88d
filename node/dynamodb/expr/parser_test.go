package expr

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

func TestPlaceholders(t *testing.T) {
	type names = map[string]string
	longest, one := "#"+strings.Repeat("x", 254), attr.Int(1)
	large := attr.Value{Type: attr.String, Text: strings.Repeat("x", 2<<20-len("#a"+"a"+":v"))}
	for _, c := range []struct {
		names      names
		values     attr.Item
		text, want string
	}{
		{names{longest: "a"}, nil, longest + "=b", ""},
		{names{longest + "x": "a"}, nil, longest + "x=b", "255 bytes"},
		{names{"#a": "a"}, attr.Item{":v": large}, "#a=:v", ""},
		{names{"#a": "ab"}, attr.Item{":v": large}, "#a=:v", "2 MB"},
		{names{}, nil, "a=b", "Names: the parameter must not be empty"},
		{nil, attr.Item{}, "a=b", "Values: the parameter must not be empty"},
		{names{"#a": "a"}, nil, "a=b", "#a is not used"},
		{nil, attr.Item{":v": one}, "a=b", ":v is not used"},
		{names{"#a": ""}, nil, "#a=b", "attribute name"},
		{nil, attr.Item{":v": {}}, "a=:v", "no value"},
		{names{"#": "a"}, nil, "#=b", "followed by"},
		{names{"#a.b": "a"}, nil, "a=b", "followed by"},
		{nil, attr.Item{"#v": one}, "a=b", "followed by"},
	} {
		p := NewParser(c.names, c.values)
		p.Condition("FilterExpression", &c.text)
		checkError(t, c.text, p.Finish(), c.want)
	}
}

func TestExpressionsSharePlaceholdersAndFirstError(t *testing.T) {
	p := parserFor("#n :1")
	p.Projection(new("#n"))
	p.Update(new("ADD n :1"))
	checkError(t, "valid", p.Finish(), "")
	p.Update(new("?"))
	p.Projection(new("?"))
	checkError(t, "invalid", p.Finish(), "Invalid UpdateExpression")
}

func TestAbsentParameters(t *testing.T) {
	p := NewParser(nil, nil)
	c, u, projection := p.Condition("FilterExpression", nil), p.Update(nil), p.Projection(nil)
	if c != nil || u != nil || projection != nil || p.Finish() != nil {
		t.Fatalf("got %v, %v, %v, %v", c, u, projection, p.Finish())
	}
	checkItem(t, "nil", projection.Apply(must(u.Apply(itemFromJSON(`{"a":1}`)))), `{"a":1}`)
	if !c.Matches(nil) || must(c.KeyTerms()) != nil || !u.CreatesItem() || u.ProjectOldValues(testItem) != nil ||
		slices.Concat(c.Attributes(), u.Attributes(), projection.Attributes()) != nil {
		t.Error("an absent parameter has an effect")
	}
}

func TestAttributes(t *testing.T) {
	for _, got := range [][]string{
		must(parseCondition("#n = size(m.k) OR NOT m[0] = :1")).Attributes(),
		must(parseUpdate("SET #n = s REMOVE m.j, m.k")).Attributes(),
		must(parseProjection("#n, m.j, m.k")).Attributes(),
	} {
		if !slices.Equal(got, []string{"m", "n"}) {
			t.Errorf("got %v", got)
		}
	}
}

func TestReservedWords(t *testing.T) {
	if len(reservedWords) != 573 {
		t.Errorf("got %d reserved words", len(reservedWords))
	}
	checkErrors(t, parseProjection, map[string][]string{"reserved keyword": reservedWords})
}

func TestProjections(t *testing.T) {
	for text, want := range map[string]string{
		"n, #dot, z, gone":       `{"n":2,"x.y":1,"z":null}`,
		"l[9], l[2].k, l[0]":     `{"l":[1,{"k":1}]}`,
		"m.j, l[2].j, ss[0],n.k": `{}`,
	} {
		projection := must(parseProjection(text))
		checkItem(t, text, projection.Apply(testItem), want)
		checkItem(t, text, projection.Apply(nil), `null`)
	}
	checkErrors(t, parseProjection, map[string][]string{
		"syntax error": {"n,", "n s", ":1", "(n)"},
		"overlap":      {"n, #n", "m.k, m"},
		"conflict":     {"l[0], l.k"},
	})
}

func FuzzExpressions(f *testing.F) {
	f.Add("l[2].k, #dot")
	for _, text := range conditionsByResult[true] {
		f.Add(text)
	}
	for _, c := range updateCases {
		f.Add(c.text)
	}
	original := testItem.Encode()
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseCondition(text); err == nil {
			checkConditionInvariants(t, c)
		}
		if u, err := parseUpdate(text); err == nil {
			checkUpdateInvariants(t, u)
		}
		if p, err := parseProjection(text); err == nil && p.Apply(testItem).Validate() != nil {
			t.Error("the projected item is invalid")
		}
		if !bytes.Equal(testItem.Encode(), original) {
			t.Fatal("the expression modified its input")
		}
	})
}

func checkConditionInvariants(t *testing.T, c *Condition) {
	subset := maps.Clone(testItem)
	maps.DeleteFunc(subset, func(name string, _ attr.Value) bool {
		return !slices.Contains(c.Attributes(), name)
	})
	if c.Matches(subset) != c.Matches(testItem) {
		t.Errorf("the condition reads more than %v", c.Attributes())
	}
	if terms, err := c.KeyTerms(); err == nil && len(terms) != len(c.Attributes()) {
		t.Errorf("got key terms %v for %v", terms, c.Attributes())
	}
}

func checkUpdateInvariants(t *testing.T, u *Update) {
	updated, err := u.Apply(testItem)
	if err != nil {
		return
	}
	if !maps.EqualFunc(must(attr.ParseItem(updated.Encode())), updated, attr.Equal) {
		t.Errorf("%s is not canonical", updated.Encode())
	}
	for name, v := range testItem {
		if !attr.Equal(v, updated[name]) && !slices.Contains(u.Attributes(), name) {
			t.Errorf("the update wrote %s, which is not in %v", name, u.Attributes())
		}
	}
}
