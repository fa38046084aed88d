package expr

import (
	"strings"
	"testing"
)

// parseComparison parses a ScanFilter given as "name OPERATOR :value...".
func parseComparison(text string) (*Condition, error) {
	words := strings.Fields(text)
	c := Comparison{ComparisonOperator: words[1]}
	for _, placeholder := range words[2:] {
		c.AttributeValueList = append(c.AttributeValueList, testValues[placeholder])
	}
	p := NewParser(nil, nil)
	return p.LegacyConditions("ScanFilter", map[string]Comparison{words[0]: c}, ""), p.Finish()
}

func TestLegacyComparisons(t *testing.T) {
	for want, texts := range map[bool][]string{
		true: {
			"x.y EQ :1", "m EQ :map", "gone NE :1", "n LT :10", "n LE :2", "n LE :3", "n GT :1", "n GE :2",
			"n GE :1", "gone NULL", "z NOT_NULL", "l CONTAINS :a", "ss NOT_CONTAINS :a", "s BEGINS_WITH :a",
			"n IN :10 :3 :2 :3", "b NE :bin", "n BETWEEN :1 :10",
		},
		false: {
			"m.k EQ :1", "n NE :2", "n LT :2", "n LE :1", "n GT :2", "n GE :3", "z NULL", "gone NOT_NULL",
			"ns CONTAINS :1", "s NOT_CONTAINS :b", "gone NOT_CONTAINS :a", "s BEGINS_WITH :b", "n IN :text2",
			"gone IN :1", "n BETWEEN :3 :10",
		},
	} {
		for _, text := range texts {
			if c, err := parseComparison(text); err != nil || c.Matches(testItem) != want {
				t.Errorf("%s: want %t (error: %v)", text, want, err)
			}
		}
	}
	checkErrors(t, parseComparison, map[string][]string{
		"unknown":            {"n eq :1"},
		"number of operands": {"n EQ", "n LT :1 :2", "n NULL :1", "n IN", "n BETWEEN :1"},
		"operand type":       {"n LT :ns", "n BEGINS_WITH :1", "l CONTAINS :map", "n IN :ns"},
		"same type":          {"n IN :1 :a", "n BETWEEN :1 :a"},
		"lower bound":        {"n BETWEEN :2 :1"},
		"null":               {"n EQ :undefined"},
	})
}

type parsedRequest struct {
	expected   *Condition
	update     *Update
	projection *Projection
}

// parseRequest parses the members of a JSON request.
func parseRequest(members string) (parsedRequest, error) {
	request := mustDecodeJSON[struct {
		Expected                                 map[string]Expected
		ConditionalOperator                      string
		KeyConditions                            map[string]Comparison
		AttributeUpdates                         map[string]AttributeUpdate
		AttributesToGet                          []string
		FilterExpression, KeyConditionExpression *string
	}]("{" + members + "}")
	p := NewParser(nil, nil)
	p.Condition("FilterExpression", request.FilterExpression)
	p.Condition("KeyConditionExpression", request.KeyConditionExpression)
	p.LegacyConditions("KeyConditions", request.KeyConditions, request.ConditionalOperator)
	return parsedRequest{
		p.LegacyExpected(request.Expected, request.ConditionalOperator),
		p.LegacyUpdate(request.AttributeUpdates),
		p.LegacyProjection(request.AttributesToGet),
	}, p.Finish()
}

func TestLegacyExpected(t *testing.T) {
	const oneOfTwo = `{"n":{"Exists":false},"gone":{"Exists":false}}`
	for expected, want := range map[string]bool{
		`{}`:                        true,
		`{"n":{"Value":{"N":"2"}}}`: true,
		`{"n":{"Value":{"N":"1"},"Exists":true}}`:                            false,
		`{"n":{"Value":{"N":"1"},"ComparisonOperator":"GT"}}`:                true,
		`{"n":{"AttributeValueList":[{"N":"2"}],"ComparisonOperator":"GT"}}`: false,
		oneOfTwo:                                 false,
		oneOfTwo + `,"ConditionalOperator":"OR"`: true,
	} {
		if must(parseRequest(`"Expected":`+expected)).expected.Matches(testItem) != want {
			t.Errorf("%s: want %t", expected, want)
		}
	}
}

func TestLegacyUpdateAndProjection(t *testing.T) {
	for _, c := range []struct {
		updates, old, want string
		creates            bool
	}{
		{`{}`, `{"a":1}`, `{"a":1}`, true},
		{`{"a.b":{"Value":{"N":"1"}},"c":{"Action":"DELETE"}}`, `{"c":1}`, `{"a.b":1}`, true},
		{`{"a":{"Action":"ADD","Value":{"N":"1"}}}`, `{"a":1}`, `{"a":2}`, true},
		{`{"a":{"Action":"ADD","Value":{"L":[{"N":"2"}]}}}`, `{"a":[1]}`, `{"a":[1,2]}`, true},
		{`{"a":{"Action":"DELETE","Value":{"SS":["x"]}}}`, `{"a":{"SS":["x","y"]}}`, `{"a":{"SS":["y"]}}`, false},
	} {
		update := must(parseRequest(`"AttributeUpdates":` + c.updates)).update
		checkItem(t, c.updates, must(update.Apply(itemFromJSON(c.old))), c.want)
		if update.CreatesItem() != c.creates {
			t.Errorf("%s: want CreatesItem %t", c.updates, c.creates)
		}
	}
	projection := must(parseRequest(`"AttributesToGet":["x.y","m.k","n","name"]`)).projection
	checkItem(t, "AttributesToGet", projection.Apply(testItem), `{"x.y":1,"n":2}`)
}

func TestLegacyErrors(t *testing.T) {
	const keys = `"KeyConditions":{"n":{"ComparisonOperator":"EQ","AttributeValueList":[{"N":"1"}]}}`
	checkErrors(t, parseRequest, map[string][]string{
		"": {keys + `,"FilterExpression":"a=b"`},
		"cannot be combined": {
			keys + `,"KeyConditionExpression":"a=b"`, `"AttributesToGet":["a"],"FilterExpression":"a=b"`,
		},
		"Value is required":     {`"Expected":{"n":{}}`, `"Expected":{"n":{"Exists":true}}`},
		"Value is not allowed":  {`"Expected":{"n":{"Exists":false,"Value":{"N":"1"}}}`},
		"combine Exists":        {`"Expected":{"n":{"Exists":false,"ComparisonOperator":"NULL"}}`},
		"combine Value":         {`"Expected":{"n":{"Value":{"N":"1"},"AttributeValueList":[{"N":"1"}]}}`},
		"requires a Comparison": {`"Expected":{"n":{"AttributeValueList":[{"N":"1"}]}}`},
		"AND or OR":             {`"ConditionalOperator":"NOT"`},
		"at least two":          {`"ConditionalOperator":"OR"`},
		"the limit is 300":      {`"KeyConditions":{` + numberedList(`"a%d":{}`, 301) + `}`},
		"without a Value":       {`"AttributeUpdates":{"n":{}}`},
		"PUT, ADD or DELETE":    {`"AttributeUpdates":{"n":{"Action":"SET","Value":{"N":"1"}}}`},
		"type for ADD":          {`"AttributeUpdates":{"n":{"Action":"ADD","Value":{"S":"1"}}}`},
		"type for DELETE":       {`"AttributeUpdates":{"n":{"Action":"DELETE","Value":{"N":"1"}}}`},
		"must not be empty":     {`"AttributesToGet":[]`},
		"overlap":               {`"AttributesToGet":["a","b","a"]`},
		"attribute name":        {`"AttributesToGet":[""]`, `"Expected":{"":{"Exists":false}}`},
		"bytes in total":        {`"AttributesToGet":[` + numberedList(`"%060000d"`, 7) + `]`},
	})
}
