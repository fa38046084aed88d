package expr

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// testKey has the partition key k and the sort key s, t, which are all strings.
var testKey = KeySchema{Names: []string{"k", "s", "t"}, NumPartition: 1, CheckValues: func(item attr.Item) error {
	for _, v := range item {
		if v.Type != attr.String || v.Text == "" {
			return errors.New("invalid key value")
		}
	}
	return nil
}}

const selectWhere = "SELECT * FROM t WHERE "

func stringValue(s string) attr.Value { return attr.Value{Type: attr.String, Text: s} }

var statementConditions = map[string]bool{
	`((n = 1))`: true, `1 = 1`: true, `FALSE`: false, `yes`: true, `NOT yes`: false, `not NOT yes = true`: true,
	`n = n`: true, `n != 1.0`: false, `n > -1e1 AND n >= +.5`: true, `n = 1 OR n = 2 AND FALSE`: true,
	`data = 'it''s'`: true, `"a""b" = '--?'`: true, `DATA IS MISSING`: true, `'x' IS NOT MISSING`: true,
	`nil IS NULL`: true, `nil = NULL`: true, `none IS NULL`: false, `none IS NOT NULL`: true, `none <> 'x'`: true,
	`n IN [2, 1]`: true, `n IN (1)`: true, `n IN []`: false, `n NOT IN (2, 3)`: true, `n NOT BETWEEN 0 AND 2`: false,
	`_m.l[1].x = 2`: true, `_m['l'][0] = 1`: true, `_m = {'l': [1, {'x': 2}]}`: true, `contains(<<2, 1>>, n)`: true,
	`BEGINS_WITH(data, 'it')`: true, `Size(_m.l) = 2`: true, `attribute_type(n, 'S')`: false,
	`data IS STRING`: true, `n IS string`: false, `none IS STRING`: false, `none IS NOT STRING`: true, `nil IS STRING`: false,
	`yes IS BOOL`: true, `yes IS BOOLEAN`: true, `n IS NUMBER`: true, `n IS NUMERIC`: true, `n IS DECIMAL`: true,
	`data IS BLOB`: false, `_m IS MAP`: true, `_m IS TUPLE`: true, `_m IS STRUCT`: true, `_m.l IS LIST`: true,
	`_m.l IS BAG`: false, `<<1>> IS BAG`: true, `<<'a'>> IS NOT BAG`: false, `size(data) IS NUMBER`: true,
	`attribute_exists(n) = TRUE`: true, `attribute_exists(n) = false`: false, `attribute_exists(none) <> TRUE`: true,
	`begins_with(data, 'it') != FALSE`: true, `FALSE = contains(data, 'x')`: true, `(n = 2) = FALSE`: true,
	`NOT attribute_type(n, 'N') = TRUE`: false,
	"n /* = 2 */ = 1 -- AND FALSE\n;":   true,
}

func TestStatementConditions(t *testing.T) {
	item := itemFromJSON(`{"n":1,"yes":true,"nil":null,"data":"it's","a\"b":"--?","_m":{"l":[1,{"x":2}]}}`)
	for where, want := range statementConditions {
		if s, err := ParseStatement(selectWhere+where, nil); err != nil {
			t.Errorf("%s: %v", where, err)
		} else if s.Where.Matches(item) != want {
			t.Errorf("%s: want %v", where, want)
		}
	}
}

func TestParametersAreBoundInOrderAndNeverParsed(t *testing.T) {
	parameters := []attr.Value{stringValue("'}; --"), stringValue("?"), attr.Int(3)}
	s := must(ParseStatement(`INSERT INTO t /* ? */ VALUE {'z': ?, 'a': ['?', ?, {'b': ?}]}`, parameters))
	checkItem(t, "INSERT", s.Item, `{"z":"'}; --","a":["?","?",{"b":3}]}`)
	_, err := ParseStatement(selectWhere+"a = ?", parameters)
	checkError(t, "unused parameters", err, "1 question marks, but 3 parameters")
}

var statementsByError = map[string][]string{
	"syntax error": {
		"", "DROP TABLE t", "SELECT * FROM t; x", "SELECT * FROM t /*", "SELECT * FROM 't'", "UPDATE t WHERE k = 'a'",
		selectWhere + "a = 'x", selectWhere + "a = MISSING", selectWhere + "1", `INSERT INTO t VALUE {'a': "b"}`,
	},
	"STRING or": {selectWhere + "a IS TIMESTAMP", selectWhere + "a IS"},
	"cannot be an operand": {
		selectWhere + "attribute_exists(a) = 1", selectWhere + "attribute_exists(a) > FALSE", selectWhere + "TRUE < attribute_exists(a)",
		selectWhere + "attribute_exists(a) = b",
	},
	"LIMIT":             {"SELECT * FROM t LIMIT 1", selectWhere + "a = 1 limit 1"},
	"LIKE":              {selectWhere + "a LIKE 'x'", selectWhere + "a NOT LIKE 'x'"},
	"aggregates":        {"SELECT COUNT(*) FROM t", "SELECT a FROM t GROUP BY a"},
	"aliases":           {"SELECT a AS b FROM t", "SELECT a b FROM t", "SELECT a FROM t u"},
	"joins":             {"SELECT * FROM t JOIN u", "SELECT * FROM t, u"},
	"computed columns":  {"SELECT a + 1 FROM t", "SELECT 1 FROM t"},
	"arithmetic":        {selectWhere + "a + 1 = 2"},
	"same name":         {"SELECT a.x, b.x FROM t"},
	"no value":          {selectWhere + "a = ?"},
	"a set must":        {selectWhere + "a = <<>>", selectWhere + "a = <<1, 'a'>>", selectWhere + "a = <<1, 1.0>>"},
	"twice":             {"INSERT INTO t VALUE {'a': 1, 'a': 2}"},
	"must be a map":     {"INSERT INTO t VALUE [1]"},
	"attribute name":    {`SELECT "" FROM t`, "INSERT INTO t VALUE {'': 1}"},
	"number of operand": {selectWhere + "size() = 1"},
	"itself and a set":  {"UPDATE t SET a = set_add(b, <<1>>)", "UPDATE t SET a = set_delete(a, 1)"},
	"only ALL OLD":      {"DELETE FROM t RETURNING ALL NEW *"},
	"8192":              {"SELECT * FROM t" + strings.Repeat(" ", maxStatementChars)},
	"invalid key value": {selectWhere + "k = 1", selectWhere + "k = ''"},
	"51 partition keys": {selectWhere + "k IN [" + numberedList("'%d'", 51) + "]"},
	"combinations":      {selectWhere + strings.Repeat("k IN ['a', 'a'] AND ", 100) + "TRUE"},
	"ORDER BY": {
		"SELECT * FROM t ORDER BY k", selectWhere + "k = 'a' ORDER BY x", selectWhere + "k IN ['a', 'b'] ORDER BY s",
		selectWhere + "k = 'a' ORDER BY t", selectWhere + "k = 'a' ORDER BY s, t DESC",
	},
	"exactly one value": {
		"DELETE FROM t", "DELETE FROM t WHERE k = 'a' AND s = 'a' OR t = 'a'",
		"UPDATE t SET a = 1 WHERE k = 'a' AND s = 'a' AND t = 'a' AND k = 'b'",
	},
	"an index": {"DELETE FROM t.i WHERE k = 'a' AND s = 'a' AND t = 'a'"},
}

func TestStatementErrors(t *testing.T) {
	checkErrors(t, func(text string) (Plan, error) {
		s, err := ParseStatement(text, nil)
		if err != nil {
			return Plan{}, err
		}
		if s.Verb == VerbSelect {
			return s.Plan(testKey)
		}
		_, _, err = s.SingleItem(testKey)
		return Plan{}, err
	}, statementsByError)
}

// The parser stops at the limit, so its work does not grow with the rest of the text.
func TestDeepStatementsAreRefusedEarly(t *testing.T) {
	for _, start := range []string{selectWhere, "SELECT (", "UPDATE t SET a = "} {
		for _, level := range []string{"(", "[", "<<", "{", "{'a':", "size(", "NOT(", "(a IN["} {
			if start[0] == 'U' && strings.ContainsAny(level, "sN") { // not allowed in SET
				level = "list_append("
			}
			text := start + strings.Repeat(level, 8000/len(level))
			var err error
			if n := testing.AllocsPerRun(1, func() { _, err = ParseStatement(text, nil) }); n > 20*maxStatementNesting {
				t.Errorf("%.40s: %v allocations", text, n)
			}
			checkError(t, start+level, err, "nested more than")
		}
	}
}

func TestPlansReadLittle(t *testing.T) {
	for where, want := range map[string]string{
		"k = 'a' OR x = 1":                                   "scan",
		"k > 'a'":                                            "scan",
		"1 = 0 OR k = 'a' AND k = 'b'":                       "",
		"1 = 1 AND 'a' = k AND (x OR y)":                     "k EQ a;",
		"k IN ['a', 'b', 'a'] ORDER BY k DESC":               "k EQ b;k EQ a;",
		"k = 'a' AND (s > 'y' OR s = 'b' OR s = 'z')":        "k EQ a,s EQ b;k EQ a,s GT y;",
		"k = 'a' AND s > 'b' AND s <= 'd'":                   "k EQ a,s BETWEEN b d;",
		"k = 'a' AND s = 'b' AND begins_with(t, 'c')":        "k EQ a,s EQ b,t BEGINS_WITH c;",
		"k = 'a' AND s > 'bb' AND begins_with(s, 'b')":       "k EQ a,s BETWEEN bb c;",
		"k = 'a' AND begins_with(s, '')":                     "k EQ a;",
		"k = 'a'" + strings.Repeat("AND(s>'a'OR s>'b')", 60): "k EQ a;",
	} {
		plan, got := must(must(ParseStatement(selectWhere+where, nil)).Plan(testKey)), ""
		if plan.IsScan {
			got = "scan"
		}
		for _, query := range plan.Queries {
			for _, name := range testKey.Names[:len(query)] {
				got += name + " " + query[name].ComparisonOperator
				for _, v := range query[name].AttributeValueList {
					got += " " + v.Text
				}
				got += ","
			}
			got = strings.TrimSuffix(got, ",") + ";"
		}
		if got != want {
			t.Errorf("%.80s: got %q, want %q", where, got, want)
		}
	}
}

// Most combinations of two lists of keys are contradictions, which must not use up the plan's branches.
func TestPlanIntersectsLongLists(t *testing.T) {
	where := "k IN [" + numberedList("'%d'", maxInOperands) + "] AND k IN [" + numberedList("'%d'", maxPartitionKeys) + "]"
	plan, err := must(ParseStatement(selectWhere+where, nil)).Plan(testKey)
	if len(plan.Queries) != maxPartitionKeys {
		t.Errorf("got %d queries and the error %v, want %d queries", len(plan.Queries), err, maxPartitionKeys)
	}
}

func TestEndOfBinaryPrefix(t *testing.T) {
	if got := prefixEnd(attr.Value{Type: attr.Binary, Text: "\x01\x7f\xff"}).value.Text; got != "\x01\x80" {
		t.Errorf("got %q", got)
	}
	if got := prefixEnd(attr.Value{Type: attr.Binary, Text: "\xff\xff"}).value; got != nil {
		t.Errorf("got %q, want no bound", got.Text)
	}
}

var sortKeyTexts = []string{"a", "aa", "a\U0010ffff", "b", "\ud7ff", "\ue000", "\U0010ffff"} // ascending

// checkPlan checks that the queries return the same items as a filtered scan, once and in the same order.
func checkPlan(t *testing.T, text string, s *Statement, plan Plan, checksOrder bool) {
	var queries []*Condition
	for _, query := range plan.Queries {
		p := NewParser(nil, nil)
		if queries = append(queries, p.LegacyConditions(keyConditionsParam, query, "")); p.Finish() != nil {
			t.Fatalf("%s: %v", text, p.Finish())
		}
	}
	var steps []int
	for i, n := 0, len(sortKeyTexts); i < 2*n*n && !plan.IsScan; i++ {
		item := attr.Item{"k": stringValue(sortKeyTexts[i/n/n]), "s": stringValue(sortKeyTexts[i/n%n]), "t": stringValue(sortKeyTexts[i%n])}
		if !s.Where.Matches(item) {
			continue
		}
		reads := func(query *Condition) bool { return query.Matches(item) }
		step := slices.IndexFunc(queries, reads)
		if step < 0 || slices.ContainsFunc(queries[step+1:], reads) {
			t.Fatalf("%s: %s is not read exactly once by %v", text, item.Encode(), plan)
		}
		steps = append(steps, step)
	}
	if plan.Reverse {
		slices.Reverse(steps)
	}
	if checksOrder && !slices.IsSorted(steps) {
		t.Fatalf("%s: the queries are out of order: %v", text, plan)
	}
}

func TestPlansMatchScans(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	var condition func(depth int) string
	condition = func(depth int) string {
		if depth > 0 {
			return pick("", "", "", "", "NOT") + "(" + condition(depth-1) + pick(" AND ", " OR ") + condition(random.IntN(depth)) + ")"
		}
		format := pick("%s = '%s'", "%s < '%s'", "%s <= '%s'", "%s > '%s'", "%s >= '%s'", "%s <> '%s'",
			"begins_with(%s, '%s')", "%s IN ['b', '%s']", "%s BETWEEN 'a' AND '%s'", "'%[2]s' < %[1]s")
		return fmt.Sprintf(format, pick("k", "s", "s", "s", "t"), pick(sortKeyTexts...))
	}
	for range 3000 {
		text := selectWhere + "k IN ['aa', 'a'] AND " + condition(random.IntN(5)) + pick("", " ORDER BY k DESC, s DESC, t DESC")
		s := must(ParseStatement(text, nil))
		plan := must(s.Plan(testKey))
		if plan.IsScan {
			t.Fatalf("%s: got a scan", text)
		}
		checkPlan(t, text, s, plan, true)
	}
}

func FuzzStatements(f *testing.F) {
	for where := range statementConditions {
		f.Add(selectWhere + "k = 'a' AND " + where)
	}
	for _, statements := range statementsByError {
		f.Add(statements[0][:min(len(statements[0]), 100)])
	}
	f.Add(`SELECT n, m.l[0] FROM t.i WHERE k IN [?, 'aa'] AND (s < 'aa' OR begins_with(s, 'b')) ORDER BY k DESC`)
	f.Add(`UPDATE t SET n = n + 1 - (2), m.l = list_append(m.l, [?]) SET z = set_add(z, <<1>>) REMOVE x RETURNING ALL NEW *`)
	f.Add(`EXISTS(SELECT * FROM t WHERE k = ? AND s = ? AND t = ? AND n > 0)`)
	item := itemFromJSON(`{"k":"a","n":1,"m":{"l":[1]}}`)
	f.Fuzz(func(t *testing.T, text string) {
		text = strings.ToValidUTF8(text, "") // like every request
		s, err := ParseStatement(text, slices.Repeat([]attr.Value{stringValue("a")}, strings.Count(text, "?")))
		if err != nil {
			return
		}
		s.Where.Matches(item)
		if plan, err := s.Plan(testKey); err == nil {
			checkPlan(t, text, s, plan, s.orderBy == nil)
		}
		if _, condition, err := s.SingleItem(testKey); err == nil && condition.Matches(nil) != (s.Verb == VerbInsert || s.Verb == VerbDelete) {
			t.Errorf("%s: wrong result for an absent item", text)
		}
		updated, _ := s.Update.Apply(item)
		for _, result := range []attr.Item{s.Item, s.Columns.Apply(item), updated} {
			if _, err := attr.ParseItem(result.Encode()); err != nil && result != nil && result.Validate() == nil {
				t.Errorf("%s: cannot decode %s: %v", text, result.Encode(), err)
			}
		}
	})
}
