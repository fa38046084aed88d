package expr

import (
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

var updateCases = []struct{ text, old, want string }{
	{"SET a=b, b=a", `{"a":1,"b":2}`, `{"a":2,"b":1}`},
	{"remove a add c :1 set b=a-c", `{"a":0.3,"c":0.1}`, `{"b":0.2,"c":1.1}`},
	{"SET a=if_not_exists(a,:10)+:1, b=(:1+:2)", `{}`, `{"a":11,"b":3}`},
	{"SET a=if_not_exists(a,gone)", `{"a":null}`, `{"a":null}`},
	{"SET l=list_append(:list,if_not_exists(x,list_append(l,l)))", `{"l":[1]}`, `{"l":[7,1,1]}`},
	{"SET l=list_append(l,l)", `{"l":[]}`, `{"l":[]}`},
	{"SET m.k=:2, c=m, #dot=:1", `{"m":{"k":1}}`, `{"m":{"k":2},"c":{"k":1},"x.y":1}`},
	{"REMOVE l[0], l[2], l[9], gone", `{"l":[0,1,2,3]}`, `{"l":[1,3]}`},
	{"SET l[10]=:a, l[9]=:b REMOVE l[1]", `{"l":[0]}`, `{"l":[0,"b","a"]}`},
	{"REMOVE l[0] SET l[1].k=l[0]", `{"l":[5,{}]}`, `{"l":[{"k":5}]}`},
	{"REMOVE m.k, l[0]", `{"m":{"k":1},"l":[1]}`, `{"m":{},"l":[]}`},
	{"ADD m.k :1, s :ss", `{"m":{}}`, `{"m":{"k":1},"s":{"SS":["a"]}}`},
	{"ADD s :ns", `{"s":{"NS":["2","3"]}}`, `{"s":{"NS":["2","3","10"]}}`},
	{"DELETE s :ns", `{"s":{"NS":["2","3"]}}`, `{"s":{"NS":["3"]}}`},
	{"DELETE s :ns, gone :ss", `{"s":{"NS":["2"]}}`, `{}`},
}

func TestUpdates(t *testing.T) {
	for _, c := range updateCases {
		update, old := must(parseUpdate(c.text)), itemFromJSON(c.old)
		for range 2 { // An update is reusable.
			checkItem(t, c.text, must(update.Apply(old)), c.want)
			checkItem(t, c.text+" (old item)", old, c.old)
		}
	}
}

func TestUpdateParseErrors(t *testing.T) {
	checkErrors(t, parseUpdate, map[string][]string{
		"":                  {"SET " + numberedList("a%d=n+n", 300)},
		"300 operators":     {"SET " + numberedList("a%d=n+n", 301)},
		"must not be empty": {""},
		"syntax error": {
			"n=:1", "SET", "SET n", "SET n=:1,", "SET :1=n", "SET n=n+n+n", "ADD n s", "DELETE ss",
			"REMOVE n s", "SET n=if_not_exists(n,n+n)",
		},
		"only once":          {"SET n=:1 REMOVE s set t=:1"},
		"overlap":            {"SET n=:1 ADD #n :1", "REMOVE m, m.k", "REMOVE l[0].k, l[0]"},
		"conflict":           {"SET m.k=:1 REMOVE m[0]"},
		"operand type":       {"SET n=n+:a", "SET l=list_append(l,:1)", "ADD l :list", "DELETE n :1"},
		"not allowed":        {"SET n=size(s)"},
		"be an operand":      {"SET n=(n+n)-n"},
		"a document path":    {"SET n=if_not_exists(:1,:2)"},
		"number of operands": {"SET l=list_append(l)"},
		"redundant":          {"SET n=((:1))"},
	})
}

func TestUpdateEvaluationErrors(t *testing.T) {
	apply := func(text string) (attr.Item, error) { return must(parseUpdate(text)).Apply(testItem) }
	checkErrors(t, apply, map[string][]string{
		"does not exist":     {"SET a=:1, c=a", "SET n=n+gone", "SET l=list_append(gone,l)"},
		"invalid for update": {"SET gone.k=:1", "SET l.k=:1", "SET m[0]=:1", "SET l[9].k=:1", "REMOVE gone.k"},
		"operand type": {
			"SET n=s+n", "SET l=list_append(l,ss)", "ADD s :1", "ADD ns :ss", "DELETE ss :ns",
			"SET n=n+if_not_exists(gone,list_append(l,l))",
		},
		"significant digits": {"ADD n :huge"},
		"overflow":           {"SET n=:huge+:huge"},
	})
	deep := itemFromJSON(`{"m":{},"l":` + strings.Repeat("[", 32) + strings.Repeat("]", 32) + `}`)
	for text, want := range map[string]string{"SET k=l": "", "SET m.k=l": "32 levels"} {
		_, err := must(parseUpdate(text)).Apply(deep)
		checkError(t, text, err, want)
	}
}

func TestReturnValues(t *testing.T) {
	for text, want := range map[string][2]string{
		"SET n=n, a=:1":         {`{"n":2}`, `{"n":2,"a":1}`},
		"SET m.j=:2":            {`null`, `{"m":{"j":2}}`},
		"ADD l[2].k :1":         {`{"l":[{"k":1}]}`, `{"l":[{"k":2}]}`},
		"REMOVE s SET l[9]=:10": {`{"s":"ab"}`, `null`},
	} {
		update := must(parseUpdate(text))
		checkItem(t, text, update.ProjectOldValues(testItem), want[0])
		checkItem(t, text, update.ProjectNewValues(testItem, must(update.Apply(testItem))), want[1])
	}
}

func TestUpdateAllocationIsBounded(t *testing.T) {
	element := attr.Value{Type: attr.String, Text: strings.Repeat("x", 100)}
	old := attr.Item{
		"l": attr.ListOf(slices.Repeat([]attr.Value{element}, 3000)),
		"e": {Type: attr.List},
	}
	nested := "SET l=" + strings.Repeat("list_append(", 250) + "l"
	for text, want := range map[string]string{
		nested + strings.Repeat(",l)", 250):                "400 KB",
		nested + strings.Repeat(",e)", 250):                "",
		"SET " + numberedList("a%d=l", 500):                "400 KB",
		"SET " + numberedList("a%d=list_append(l,e)", 150): "400 KB",
		"SET " + numberedList("l[%d]=e", 400):              "",
		"REMOVE " + numberedList("l[%d]", 500):             "",
		"SET a=l":                                          "400 KB",
		"SET a=l REMOVE l":                                 "",
	} {
		update := must(parseUpdate(text))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := update.Apply(old)
		runtime.ReadMemStats(&after)
		checkError(t, text, err, want)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 2*attr.MaxItemBytes {
			t.Errorf("%.60s: allocated %d bytes", text, allocated)
		}
	}
}

// The time per operation should grow almost linearly with the number of elements.
func BenchmarkLargeSets(b *testing.B) {
	for name, count := range map[string]int{"4k": 4000, "40k": 40000} {
		set := mustDecodeJSON[attr.Value](`{"NS":[` + numberedList(`"%d"`, count) + `]}`)
		update := NewParser(nil, attr.Item{":s": set}).Update(new("ADD a :s DELETE b :s"))
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				must(update.Apply(attr.Item{"a": set, "b": set}))
			}
		})
	}
}
