package dynamodb

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
)

// TestEmptyResponses checks which members a response has when it has nothing to report. Some clients
// treat an empty member and an absent one differently.
func TestEmptyResponses(t *testing.T) {
	const (
		table     = `"TableName":"shapes",`
		noMatch   = `,"ProjectionExpression":"absent"`
		insert    = `"ClientRequestToken":"t","TransactStatements":[{"Statement":"INSERT INTO shapes VALUE {'k':'a'}"}]`
		selectB   = `"Statement":"SELECT * FROM shapes WHERE k = 'b'"`
		deleteB   = `"Statement":"DELETE FROM shapes WHERE k = 'b' RETURNING ALL OLD *"`
		emptyPage = `{"Items":[],"Count":0,"ScannedCount":0}`
		arn       = `"ResourceArn":"` + arnPrefix + `shapes"`
	)
	steps := []struct{ operation, request, want string }{
		{"Scan", table + `"Limit":1`, emptyPage},
		{"Scan", table + `"Select":"COUNT"`, `{"Count":0,"ScannedCount":0}`},
		{"Query", table + `"KeyConditionExpression":"k = :k","ExpressionAttributeValues":{":k":{"S":"a"}}`, emptyPage},
		{"ExecuteTransaction", insert, `{"Responses":[]}`},
		{"ExecuteTransaction", insert, `{"Responses":[]}`}, // a retry
		{"ExecuteTransaction", `"TransactStatements":[{` + selectB + `}]`, `{"Responses":[{}]}`},
		{"ExecuteStatement", selectB, `{"Items":[]}`},
		{"ExecuteStatement", deleteB, `{"Items":[]}`},
		{"ExecuteStatement", `"Statement":"UPDATE shapes REMOVE n WHERE k = 'a' RETURNING MODIFIED NEW *"`, `{"Items":[]}`},
		{"ExecuteStatement", `"Statement":"SELECT * FROM shapes WHERE k = 'a' AND k = 'b'","ReturnConsumedCapacity":"TOTAL"`,
			`{"Items":[],"ConsumedCapacity":{"TableName":"shapes","CapacityUnits":0.5}}`},
		{"BatchExecuteStatement", `"Statements":[{` + selectB + `}]`, `{"Responses":[{"TableName":"shapes"}]}`},
		{"BatchExecuteStatement", `"Statements":[{` + deleteB + `}]`, `{"Responses":[{"TableName":"shapes"}]}`},
		{"GetItem", table + keyB, `{}`},
		{"GetItem", table + keyA + noMatch, `{"Item":{}}`},
		{"TransactGetItems", `"TransactItems":[{"Get":{` + table + keyA + noMatch + `}},{"Get":{` + table + keyB + `}}]`,
			`{"Responses":[{},{}]}`},
		{"TransactWriteItems", `"TransactItems":[{"Delete":{` + table + keyB + `}}]`, `{}`},
		{"BatchGetItem", `"RequestItems":{"shapes":{"Keys":[{"k":{"S":"b"}}]}}`, `{"Responses":{"shapes":[]},"UnprocessedKeys":{}}`},
		{"BatchWriteItem", `"RequestItems":{"shapes":[{"DeleteRequest":{` + keyB + `}}]}`, `{"UnprocessedItems":{}}`},
		{"DeleteItem", table + keyB + `,"ReturnValues":"ALL_OLD"`, `{}`},
		{"PutItem", table + `"Item":{"k":{"S":"b"}},"ReturnValues":"ALL_OLD"`, `{}`},
		{"UpdateItem", table + keyB + `,"ReturnValues":"UPDATED_OLD",` + incrementParams, `{}`},
		{"ListTables", `"ExclusiveStartTableName":"shapes"`, `{"TableNames":[]}`},
		{"ListTagsOfResource", arn, `{"Tags":[]}`},
		{"DescribeTimeToLive", `"TableName":"shapes"`, `{"TimeToLiveDescription":{"TimeToLiveStatus":"DISABLED"}}`},
	}
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		c.createTable("shapes")
		for _, step := range steps {
			if got := strings.TrimSpace(c.do(step.operation, "%s", step.request).body); got != step.want {
				t.Errorf("%s {%s} returns %s, want %s", step.operation, step.request, got, step.want)
			}
		}
	})
}

func TestEveryCancellationReasonHasCode(t *testing.T) {
	err := cancellationError([]error{nil, unavailablef("the clock is offset"), internalf("a record is corrupt")})
	if want := "[None, ThrottlingError, InternalServerError]"; !strings.HasSuffix(err.Error(), want) {
		t.Errorf("the message is %q, want the codes %s", err, want)
	}
}
