package expr

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/test/long"
)

var conditionsByResult = map[bool][]string{
	true: {
		"#n=:2", "(n) < (:10)", "s > :a", "b >= :bin", "t = :true", "z = :null", "m = :map", "ns = :ns",
		"#dot = :1", "l[2].k = m.k", "n <> :text2", "gone <> :1", "gone <> lost", "n between :2 and :2",
		"m IN (:1, gone, :map)", "attribute_exists(z)", "attribute_not_exists(l[3])",
		"attribute_not_exists(l.k)", "attribute_not_exists(m[0])", "attribute_type(n, :N)",
		"begins_with(s, :a)", "begins_with(b, :bin)", "contains(s, :b)", "contains(b, :bin)",
		"contains(ns, :10)", "contains(:ns, n)", "contains(ss, s)", "contains(l, :map)",
		"size(u) = :3", "size(b) = :2", "size(l) = :3", "size (m) = :1", "size(ns) = size(ss)",
	},
	false: {
		"n = :text2", "n <= :text2", "n >= :text2", "gone = :null", "gone = lost", "gone < :1", "x.y = :1",
		"m <= l[2]", "l = :list", "s BETWEEN :1 AND :10", "gone IN (lost)", "attribute_exists(n.k)",
		"attribute_type(ns, :N)", "attribute_type(gone, lost)", "begins_with(s, :b)", "begins_with(b, :a)",
		"begins_with(m.k, l[0])", "contains(ss, :a)", "contains(ns, :text2)", "contains(ns, :ns)",
		"contains(n, :2)", "contains(m, :1)", "size(n) < :10", "size(gone) < :10",
	},
}

func TestConditions(t *testing.T) {
	for want, texts := range conditionsByResult {
		for _, text := range texts {
			if c, err := parseCondition(text); err != nil || c.Matches(testItem) != want {
				t.Errorf("%s: want %t (error: %v)", text, want, err)
			}
		}
	}
	if !must(parseCondition("attribute_not_exists(n)")).Matches(nil) {
		t.Error("an absent item has an attribute")
	}
}

func TestConditionErrors(t *testing.T) {
	checkErrors(t, parseCondition, map[string][]string{
		"": {
			"n=:1" + strings.Repeat(" ", 4092), "n IN (" + numberedList("a%d", 100) + ")",
			strings.Repeat("NOT(", 299) + "n=:1" + strings.Repeat(")", 299),
			"m" + strings.Repeat(".k", 31) + "=:1", "((n=:1) OR (n=:2))", "contains = :1",
		},
		"the limit is 4096": {"n=:1" + strings.Repeat(" ", 4093)},
		"the limit is 100":  {"n IN (" + numberedList("a%d", 101) + ")"},
		"300 operators":     {"n=:1" + strings.Repeat(" OR n=:1", 150)},
		"32 levels":         {"m" + strings.Repeat(".k", 32) + "=:1"},
		"nested too deeply": {strings.Repeat("(", 4096), strings.Repeat("size(", 800)},
		"must not be empty": {"", " \n"},
		"syntax error": {
			"n", ":true", "size(s)", "n AND s=:a", "n = 2", "n != :1", "n < :1 < :2", "(n=:1", "n=:1)",
			"n + :1 = :2", "n IN ()", "n BETWEEN :1 :2", "l[]=:1", "l[:1]=:1", "l[00]=:1", "l[3000000000]=:1",
			"m..k=:1", "_n=:1", "2n=:1", "ñ=:1", "n=:1\x00",
		},
		"redundant":          {"((n=:1))", "n=((:1))"},
		"reserved keyword":   {"Status=:1", "m.name=:1", "remove=:1"},
		"not defined":        {"#other=:1", "n=:other"},
		"unknown function":   {"Contains(s,:a)", "AND(n,s)"},
		"not allowed":        {"if_not_exists(n,:1)=:1"},
		"number of operands": {"contains(s)", "attribute_exists(n,s)"},
		"operand type":       {"n>:true", "begins_with(s,:1)", "size(size(s))=:1", "n BETWEEN s AND :ns"},
		"be an operand":      {"contains(s,:a)=:true", "t=(n=:1)"},
		"a document path":    {"attribute_exists(:1)"},
		"a type name":        {"attribute_type(n,:a)", "attribute_type(n,:1)"},
		"distinct":           {"n=#n", "contains(l[0],l[0])"},
		"the same type":      {"n BETWEEN :1 AND :a"},
		"lower bound":        {"n BETWEEN :10 AND :2"},
	})
}

// conditionGenerator builds random conditions together with their expected results. It represents
// missing attributes as NaN, for which Go's comparison operators behave like DynamoDB's.
type conditionGenerator struct {
	*rand.Rand
	a, b float64
}

func (g conditionGenerator) comparison() (string, bool) {
	i := g.IntN(4)
	name, a, x := []string{":1", ":2", ":10", "b"}[i], g.a, []float64{1, 2, 10, g.b}[i]
	choices := []struct {
		text   string
		result bool
	}{
		{"a = ?", a == x}, {"a <> ?", a != x}, {"a < ?", a < x}, {"a <= ?", a <= x}, {"? > a", x > a},
		{"a >= ?", a >= x}, {"a BETWEEN ? AND :10", x <= a && a <= 10}, {"a IN (:3, ?)", a == 3 || a == x},
		{"attribute_exists(a)", !math.IsNaN(a)}, {"contains(:ns, a)", a == 2 || a == 10},
	}
	choice := choices[g.IntN(len(choices))]
	return strings.Replace(choice.text, "?", name, 1), choice.result
}

// condition returns a random condition and its expected result. It adds parentheses only if its
// operator has a lower precedence than parent.
func (g conditionGenerator) condition(depth, parent int) (text string, result bool) {
	const or, and, not, comparison = 0, 1, 2, 3
	precedence := g.IntN(4)
	if depth == 0 || precedence == comparison {
		return g.comparison()
	}
	left, x := g.condition(depth-1, precedence)
	right, y := g.condition(depth-1, precedence)
	switch precedence {
	case or:
		text, result = left+" OR "+right, x || y
	case and:
		text, result = left+" AND "+right, x && y
	case not:
		text, result = "NOT "+left, !x
	}
	if precedence < parent {
		text = "(" + text + ")"
	}
	return text, result
}

func TestConditionsMatchReference(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	numbers := []float64{math.NaN(), -1, 1, 2, 3, 10, 11}
	for range long.Rounds(20000) {
		g := conditionGenerator{rng, numbers[rng.IntN(len(numbers))], numbers[rng.IntN(len(numbers))]}
		item := attr.Item{}
		for name, x := range map[string]float64{"a": g.a, "b": g.b} {
			if !math.IsNaN(x) {
				item[name] = attr.Int(int64(x))
			}
		}
		text, want := g.condition(4, 0)
		if c, err := parseCondition(text); err != nil || c.Matches(item) != want {
			t.Fatalf("%s on %s: want %t (error: %v)", text, item.Encode(), want, err)
		}
	}
}

func TestKeyTerms(t *testing.T) {
	keyTerms := func(text string) ([]KeyTerm, error) { return must(parseCondition(text)).KeyTerms() }
	for text, want := range map[string]string{
		"(#n = :1) AND (begins_with(s, :a))":  "[n = 1 s begins_with a]",
		"s BETWEEN :a AND :b AND :1 = n":      "[s BETWEEN a b n = 1]",
		":1<a AND :1<=b AND (:1>c AND :1>=d)": "[a > 1 b >= 1 c < 1 d <= 1]",
	} {
		var got []any
		for _, term := range must(keyTerms(text)) {
			got = append(got, term.Name, term.Op)
			for _, v := range term.Values {
				got = append(got, v.Text)
			}
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", text, got, want)
		}
	}
	checkErrors(t, keyTerms, map[string][]string{
		"only the operators": {"n=:1 OR s=:a", "NOT n=:1", "n<>:1", "n IN (:1)", "attribute_exists(n)"},
		"top-level":          {"m.k=:1", "n=s", ":1=:1", "size(s)=:1", "begins_with(:a,s)"},
		"only one term":      {"n>:1 AND #n<:3"},
	})
}
