package dynamodb

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// recreateBeforeWrite deletes and recreates a table when the adapter has validated a request and is
// about to send its write. It then calls fill.
func (c apiCaller) recreateBeforeWrite(name string, fill func()) {
	recreate := sync.OnceFunc(func() {
		c.interceptor.Store(nil)
		c.do("DeleteTable", `"TableName":%q`, name).wantOK()
		c.createTable(name)
		fill()
	})
	c.intercept(func(request any, send func() error) error {
		switch request.(type) {
		case *pb.PutRequest, *pb.DeleteRequest, *pb.ChangeRequest, *pb.TransactRequest,
			*pb.CreateIndexRequest, *pb.DropBucketRequest:
			recreate()
		}
		return send()
	})
}

// A request in flight must not change a table that has replaced the one for which it was validated.
func TestRecreatedTable(t *testing.T) {
	const table, itemA = `"TableName":%q`, `"Item":{"k":{"S":"a"}}`
	tests := map[string]func(apiCaller){"sweep": testSweepOfRecreatedTable}
	for operation, params := range map[string]string{
		"PutItem":            table + "," + itemA,
		"DeleteItem":         table + "," + keyB,
		"UpdateItem":         table + "," + keyA + "," + incrementParams,
		"BatchWriteItem":     `"RequestItems":{%q:[{"PutRequest":{` + itemA + `}}]}`,
		"TransactWriteItems": `"TransactItems":[{"Put":{` + table + "," + itemA + `}}]`,
		"UpdateTable":        table + "," + addIndexOnN,
		"DeleteTable":        table,
	} {
		tests[operation] = func(c apiCaller) {
			name := c.createTable(operation)
			c.recreateBeforeWrite(operation, func() { c.do("PutItem", `%s,"Item":{"k":{"S":"b"}}`, name).wantOK() })
			c.do(operation, params, operation).wantError(resourceNotFound)
			c.do("Scan", "%s", name).wantOK(`Items=[{"k":{"S":"b"}}]`)
			if indexes := c.api.localTable(operation).bucket.Indexes; len(indexes) > 0 {
				c.Errorf("the new table has the index %s", indexes[0].Name)
			}
		}
	}
	runInFakeTime(t, 1, tests)
}

func testSweepOfRecreatedTable(c apiCaller) {
	name := c.createTable("sweep")
	put := fmt.Sprintf(`%s,"Item":{"k":{"S":"a"},"e":{"N":"%d"}}`, name, time.Now().Unix()-1)
	c.do("PutItem", "%s", put).wantOK()
	key := client.NewKey("a", "")
	scanned := []client.Item{{Key: key, Versions: must(c.cluster.Client().Get(c.Context(), "sweep", key)).Versions}}
	c.do("UpdateTimeToLive", `%s,"TimeToLiveSpecification":{"AttributeName":"e","Enabled":true}`, name).wantOK()
	refilled := make(chan struct{})
	c.recreateBeforeWrite("sweep", func() {
		defer close(refilled)
		c.do("PutItem", "%s", put).wantOK()
	})
	if err := c.api.deleteExpired(c.Context(), "sweep", new(sweepProgress), scanned); err != nil {
		c.Log(err) // the background sweep can trigger the recreation first
	}
	<-refilled
	c.do("Scan", "%s", name).wantOK("Count=1")
}
