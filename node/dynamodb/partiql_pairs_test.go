package dynamodb

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
)

// spelling is a part of a request in PartiQL and in a classic request. In both, $ and a name stand for
// an entry of pairValues.
type spelling struct{ partiQL, classic string }

func same(text string) spelling { return spelling{text, text} }

var (
	valueReference = regexp.MustCompile(`\$\w+`)
	pairValues     = map[string]spelling{
		"$a": {`'a'`, `{"S":"a"}`}, "$ab": {`'a''b'`, `{"S":"a'b"}`}, "$c": {`'c?'`, `{"S":"c?"}`},
		"$1": {`1`, `{"N":"1"}`}, "$2": {`-2.50`, `{"N":"-2.5"}`}, "$null": {`NULL`, `{"NULL":true}`},
		"$NULL": {`'NULL'`, `{"S":"NULL"}`}, "$bytes": {"", `{"B":"AP8="}`},
		"$S": {`'S'`, `{"S":"S"}`}, "$B": {`'B'`, `{"S":"B"}`},
		"$list": {`[1, TRUE]`, `{"L":[{"N":"1"},{"BOOL":true}]}`}, "$map": {`{'x': 1}`, `{"M":{"x":{"N":"1"}}}`},
		"$set": {`<<'b', 'a'>>`, `{"SS":["a","b"]}`}, "$subset": {`<<'a'>>`, `{"SS":["a"]}`},
	}
	pairConditions = []spelling{
		same("n < $1"), same("n BETWEEN $2 AND $1"), same("contains(z, $a)"), same("size(v) > $1"), same("v.x = $1"),
		same("begins_with(v, $a)"), {"v != $bytes", "v <> $bytes"}, {`"v" IN [$a, $1]`, "v IN ($a, $1)"},
		{"z IS MISSING", "attribute_not_exists(z)"}, {"v IS NOT MISSING", "attribute_exists(v)"},
		{"v IS NULL", "attribute_type(v, $NULL)"}, {"v IS STRING", "attribute_type(v, $S)"},
		{"v IS BINARY", "attribute_type(v, $B)"}, {"contains(z, $a) = FALSE", "NOT contains(z, $a)"},
	}
	pairUpdates = []spelling{
		same("SET n = n + $1"), same("SET n = $1 - n, v = n"), same("SET v = list_append(v, $list)"), same("REMOVE v, z"),
		same("SET v.x = $bytes"), same("SET s = $a"), same("SET n = $a"),
		{"SET v = $map REMOVE z SET n = $2", "SET v = $map, n = $2 REMOVE z"},
		{"SET z = set_add(z, $set)", "ADD z $set"}, {"SET z = set_delete(z, $subset)", "DELETE z $subset"},
	}
	pairReturns = []spelling{
		{"", "NONE"}, {" RETURNING ALL OLD *", "ALL_OLD"}, {" RETURNING ALL NEW *", "ALL_NEW"},
		{" RETURNING MODIFIED OLD *", "UPDATED_OLD"}, {" RETURNING MODIFIED NEW *", "UPDATED_NEW"},
	}
	pairKeys = []string{"$a", "$ab", "$c"}
)

const pairSchema = `"BillingMode":"PAY_PER_REQUEST",
	"KeySchema":[{"AttributeName":"k","KeyType":"HASH"},{"AttributeName":"s","KeyType":"RANGE"}],
	"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"},{"AttributeName":"s","AttributeType":"S"},
		{"AttributeName":"n","AttributeType":"N"}],
	"LocalSecondaryIndexes":[{"IndexName":"byN","Projection":{"ProjectionType":"KEYS_ONLY"},
		"KeySchema":[{"AttributeName":"k","KeyType":"HASH"},{"AttributeName":"n","KeyType":"RANGE"}]}],
	"GlobalSecondaryIndexes":[{"IndexName":"byS","Projection":{"ProjectionType":"ALL"},
		"KeySchema":[{"AttributeName":"s","KeyType":"HASH"},{"AttributeName":"k","KeyType":"RANGE"}]}]`

// pairRunner writes the table "new" with statements, and the table "old" with classic requests.
type pairRunner struct {
	apiCaller
	*rand.Rand
	outcomes map[string]int
}

func pickOne[T any](g pairRunner, from ...T) T { return from[g.IntN(len(from))] }

// statement returns the JSON members for text, in which each value becomes a literal or a parameter.
func (g pairRunner) statement(text string) string {
	var parameters []string
	text = valueReference.ReplaceAllStringFunc(text, func(name string) string {
		if literal := pairValues[name].partiQL; literal != "" && g.IntN(2) == 0 {
			return literal
		}
		parameters = append(parameters, pairValues[name].classic)
		return "?"
	})
	return fmt.Sprintf(`"Statement":%q,"Parameters":[%s]`, text, strings.Join(parameters, ","))
}

// withPlaceholders defines the values that the expressions in members use.
func withPlaceholders(members string) string {
	values := map[string]json.RawMessage{}
	for _, name := range valueReference.FindAllString(members, -1) {
		values[":"+name[1:]] = json.RawMessage(pairValues[name].classic)
	}
	if len(values) > 0 {
		members += `,"ExpressionAttributeValues":` + string(must(json.Marshal(values)))
	}
	return strings.ReplaceAll(members, "$", ":")
}

func classicItem(literal string) string {
	return valueReference.ReplaceAllStringFunc(strings.ReplaceAll(literal, "'", `"`), func(name string) string { return pairValues[name].classic })
}

func (g pairRunner) condition() spelling {
	if g.IntN(3) > 0 {
		return pickOne(g, pairConditions...)
	}
	format, a, b := pickOne(g, "(%s OR %s)", "%s AND NOT %s", "(NOT %s OR %s)"), g.condition(), g.condition()
	return spelling{fmt.Sprintf(format, a.partiQL, b.partiQL), fmt.Sprintf(format, a.classic, b.classic)}
}

// write returns a write of one item. action is its name in TransactWriteItems.
func (g pairRunner) write(action, k string) spelling {
	s, c := pickOne(g, pairKeys...), g.condition()
	where := fmt.Sprintf(" WHERE k = %s AND %s AND %s = s", k, c.partiQL, s)
	target := classicItem(fmt.Sprintf("'Key':{'k':%s,'s':%s}", k, s))
	text, condition := "EXISTS(SELECT * FROM new"+where+")", "attribute_exists(k) AND "+c.classic
	switch action {
	case "Put":
		v := pickOne(g, slices.Sorted(maps.Keys(pairValues))...)
		item := fmt.Sprintf("{'s':%s,'k':%s,'n':%s,'v':%s}", s, k, pickOne(g, "$1", "$2"), v)
		text, target, condition = "INSERT INTO new VALUE "+item, classicItem("'Item':"+item), "attribute_not_exists(k)"
	case "Update":
		update := pickOne(g, pairUpdates...)
		text, target = "UPDATE new "+update.partiQL+where, fmt.Sprintf(`%s,"UpdateExpression":%q`, target, update.classic)
	case "Delete":
		text, condition = "DELETE FROM new"+where, "attribute_not_exists(k) OR "+c.classic
		if g.IntN(4) == 0 {
			return spelling{fmt.Sprintf("DELETE FROM new WHERE s = %s AND k = %s", s, k), `"TableName":"old",` + target}
		}
	}
	return spelling{text, withPlaceholders(fmt.Sprintf(`"TableName":"old",%s,"ConditionExpression":%q`, target, condition))}
}

const (
	withOldItem  = `,"ReturnValuesOnConditionCheckFailure":"ALL_OLD"`
	withCapacity = `,"ReturnConsumedCapacity":"TOTAL"`
)

// compare checks that two responses agree in their errors, their capacity and the given fields.
func (g pairRunner) compare(kind, request string, got, want response, fields ...spelling) {
	g.Helper()
	asClassic := strings.NewReplacer("DuplicateItem", "ConditionalCheckFailed",
		"Duplicate primary key exists in table", "The conditional request failed", `"new"`, `"old"`).Replace
	for _, f := range append(fields, same("__type"), same("Message"), same("ConsumedCapacity")) {
		if asClassic(got.field(f.partiQL)) != asClassic(want.field(f.classic)) {
			g.Fatalf("%s: %s differs:\n%s%s", request, f.partiQL, got.body, want.body)
		}
	}
	_, exception, _ := strings.Cut(got.field("__type"), "#")
	g.outcomes[kind+" "+cmp.Or(exception, "ok")]++
}

func (g pairRunner) runWrite() {
	action := pickOne(g, "Put", "Update", "Update", "Delete")
	returns := pickOne(g, pairReturns[:map[string]int{"Put": 1, "Delete": 2, "Update": 5}[action]]...)
	w := g.write(action, pickOne(g, pairKeys...))
	request := g.statement(w.partiQL+returns.partiQL) + withOldItem + withCapacity
	want := g.do(action+"Item", `%s,"ReturnValues":%q`, w.classic+withOldItem+withCapacity, returns.classic)
	g.compare(action, request, g.do("ExecuteStatement", "%s", request), want, spelling{"Items.0", "Attributes"}, same("Item"))
}

func (g pairRunner) runBatch() {
	var statements, want []string
	for i, k := range pairKeys {
		action := pickOne(g, "Put", "Update", "Delete")
		w := g.write(action, k)
		statements = append(statements, g.statement(w.partiQL)+withOldItem)
		reply := g.do(action+"Item", "%s", w.classic+withOldItem)
		code := cancellationCodes[errorType(reply.field("__type"))]
		if action == "Put" && code == "ConditionalCheckFailed" {
			code = "DuplicateItem"
		}
		want = append(want, fmt.Sprintf("Responses.%d.Error.Code=%s", i, code), fmt.Sprintf("Responses.%d.Error.Item=%s", i, reply.field("Item")))
	}
	g.do("BatchExecuteStatement", `"Statements":[{%s}]`, strings.Join(statements, "},{")).wantOK(want...)
}

func (g pairRunner) runTransaction() {
	var statements, actions []string
	for range 2 {
		action := pickOne(g, "Put", "Update", "Delete", "ConditionCheck")
		w := g.write(action, pickOne(g, pairKeys...))
		statements = append(statements, g.statement(w.partiQL)+withOldItem)
		actions = append(actions, fmt.Sprintf("%q:{%s}", action, w.classic+withOldItem))
	}
	request := strings.Join(statements, "},{")
	g.compare("Transaction", request, g.do("ExecuteTransaction", `"TransactStatements":[{%s}]`+withCapacity, request),
		g.do("TransactWriteItems", `"TransactItems":[{%s}]`+withCapacity, strings.Join(actions, "},{")), same("CancellationReasons"))
}

func (g pairRunner) runGet() {
	k, s := pickOne(g, pairKeys...), pickOne(g, pairKeys...)
	request := g.statement(fmt.Sprintf("SELECT n, v FROM new WHERE k = %s AND s = %s", k, s))
	get := classicItem(fmt.Sprintf("'TableName':'old','ProjectionExpression':'n,v','Key':{'k':%s,'s':%s}", k, s))
	want := g.do("TransactGetItems", `"TransactItems":[{"Get":{%s}}]`, get).wantOK()
	g.compare("Get", request, g.do("ExecuteTransaction", `"TransactStatements":[{%s}]`, request), want, same("Responses"))
	g.compare("Get", request, g.do("BatchExecuteStatement", `"Statements":[{%s}]`, request), want, same("Responses.0.Item"))
}

// runSelect compares every page. Both requests read the same table, on which the order of a scan depends.
func (g pairRunner) runSelect() {
	source := pickOne(g, []struct{ from, params, partition, sort, bound string }{
		{"new", "", "k", "s", "$ab"}, {"new.byN", `,"IndexName":"byN"`, "k", "n", "$1"}, {`"new"."byS"`, `,"IndexName":"byS"`, "s", "k", "$a"},
	}...)
	filter, columns := g.condition(), pickOne(g, spelling{"*", ""}, spelling{"s, v", `,"ProjectionExpression":"s, v"`})
	operation, text := "Scan", fmt.Sprintf("SELECT %s FROM %s WHERE %s", columns.partiQL, source.from, filter.partiQL)
	classic := fmt.Sprintf(`"TableName":"new","FilterExpression":%q`, filter.classic) + source.params + columns.classic
	if g.IntN(4) > 0 && (source.sort != "n" || !regexp.MustCompile(`\bn\b`).MatchString(filter.classic)) {
		keys := source.partition + " = " + pickOne(g, pairKeys...)
		if op := pickOne(g, "", "", "=", "<", "<=", ">", ">="); op != "" {
			keys += " AND " + source.sort + op + source.bound
		}
		order := pickOne(g, spelling{"ASC", "true"}, spelling{"DESC", "false"})
		operation, text = "Query", fmt.Sprintf("%s AND %s ORDER BY %s %s", text, keys, source.sort, order.partiQL)
		classic += fmt.Sprintf(`,"KeyConditionExpression":%q,"ScanIndexForward":%s`, keys, order.classic)
	}
	shared := fmt.Sprintf(`,"Limit":%d,"ConsistentRead":%t`, 1+g.IntN(4), g.IntN(3) == 0) + withCapacity
	request := g.statement(text) + shared
	for token, startKey := "null", "null"; startKey != ""; {
		got := g.do("ExecuteStatement", `%s,"NextToken":%s`, request, token)
		want := g.do(operation, `%s,"ExclusiveStartKey":%s`, withPlaceholders(classic)+shared, startKey)
		g.compare(operation, request, got, want, same("Items"), same("LastEvaluatedKey"))
		if token, startKey = `"`+got.field("NextToken")+`"`, want.field("LastEvaluatedKey"); startKey == "" && token != `""` {
			g.Fatalf("%s: the last page has a token", request)
		}
	}
}

// contents returns the items of a table, and the stream records of each key.
func (g pairRunner) contents(table, arn string) map[string]string {
	g.awaitPlainItems(table)
	all, s := map[string]string{}, g.newConsumer(arn)
	g.cluster.Eventually("the stream is read", func() bool { return s.poll(g.apiCaller) })
	for _, e := range s.events {
		all[string(e.Change.Keys)] += fmt.Sprintf("%s %s %s\n", e.Name, e.Change.OldImage, e.Change.NewImage)
		g.outcomes[e.Name]++
	}
	for _, k := range pairKeys {
		all[k] = g.do("Query", `"TableName":%q,%s`, table, withPlaceholders(`"KeyConditionExpression":"k = `+k+`"`)).wantOK().body
	}
	return all
}

func TestStatementsMatchClassicRequests(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		g := pairRunner{startCluster(t, 1, ""), rand.New(rand.NewPCG(1, 1)), map[string]int{}}
		create := func(name string) (arn string) {
			return g.do("CreateTable", `"TableName":%q,%s,%s`, name, pairSchema, enableStream(bothImages)).wantOK().streamParam()
		}
		newARN, oldARN := create("new"), create("old")
		for range 600 {
			pickOne(g, g.runWrite, g.runWrite, g.runWrite, g.runBatch, g.runTransaction, g.runGet, g.runSelect, g.runSelect)()
		}
		if got, want := g.contents("new", newARN), g.contents("old", oldARN); !maps.Equal(got, want) {
			t.Errorf("the tables or their streams differ:\n%v\n%v", got, want)
		}
		for _, outcome := range []string{
			"Put ok", "Put DuplicateItemException", "Update ok", "Update ConditionalCheckFailedException",
			"Update ValidationException", "Delete ok", "Delete ConditionalCheckFailedException", "Transaction ok",
			"Transaction TransactionCanceledException", "Get ok", "Query ok", "Scan ok", "INSERT", "MODIFY", "REMOVE",
		} {
			if g.outcomes[outcome] < 5 {
				t.Errorf("%q is rare among %v", outcome, g.outcomes)
			}
		}
	})
}
