package dynamodb

import (
	"fmt"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
)

func TestUpdateOfMissingItem(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		table := c.createTable("jobs")
		const values = `,"ExpressionAttributeValues":{":s":{"SS":["x"]}}`
		for i, test := range []struct {
			expression, values string
			creates            bool
		}{
			{"REMOVE a, b", "", false},
			{"REMOVE a.b, c[0]", "", false},
			{"DELETE s :s", values, false},
			{"REMOVE a DELETE s :s", values, false},
			{"REMOVE a SET s = :s", values, true},
			{"ADD s :s REMOVE a", values, true},
		} {
			for operation, format := range map[string]string{
				"UpdateItem":         `%s,"ReturnValues":"ALL_NEW","ReturnConsumedCapacity":"TOTAL"`,
				"TransactWriteItems": `"TransactItems":[{"Update":{%s}}],"ReturnConsumedCapacity":"TOTAL"`,
			} {
				item := fmt.Sprintf(`%s,"Key":{"k":{"S":"%s-%d"}}`, table, operation, i)
				c.do(operation, format, fmt.Sprintf(`%s,"UpdateExpression":%q%s`, item, test.expression, test.values)).wantOK()
				stored := c.do("GetItem", "%s", item).wantOK().field("Item")
				if exists := stored != ""; exists != test.creates {
					t.Errorf("%s with %q: the item is %q, want it to exist: %t", operation, test.expression, stored, test.creates)
				}
			}
		}
	})
}
