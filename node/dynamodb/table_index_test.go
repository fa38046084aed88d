package dynamodb

import (
	"strings"
	"sync"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestInterruptedIndexCreation(t *testing.T) {
	// interrupt adds an index, and sends rival just before the Starling index is created. That step
	// takes effect, but then returns result.
	interrupt := func(c apiCaller, table, rival string, result error) response {
		var once sync.Once
		c.intercept(func(request any, send func() error) error {
			if _, ok := request.(*pb.CreateIndexRequest); !ok {
				return send()
			}
			once.Do(func() { c.onNode(1).do("UpdateTable", "%s,%s", table, rival) })
			if err := send(); err != nil {
				return err
			}
			return result
		})
		defer c.interceptor.Store(nil)
		return c.do("UpdateTable", "%s,%s", table, addIndexOnN)
	}
	const otherSetting = `"TableClass":"STANDARD"`
	const oneIndex = "Table.GlobalSecondaryIndexes.#=1"
	otherType := strings.Replace(addIndexOnN, `"N"`, `"S"`, 1)
	runInFakeTime(t, 2, map[string]func(apiCaller){
		"repeat": func(c apiCaller) {
			table := c.createTable("repeat")
			interrupt(c, table, otherSetting, errLostReply).wantError(internalServerError)
			c.do("UpdateTable", "%s,%s", table, addIndexOnN).wantOK()
			c.do("DescribeTable", "%s", table).wantOK(oneIndex)
		},
		"delete": func(c apiCaller) {
			table := c.createTable("delete")
			interrupt(c, table, otherSetting, errLostReply).wantError(internalServerError)
			c.do("UpdateTable", "%s,%s", table, otherType).wantError(validationError)
			c.do("UpdateTable", `%s,"GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":"byN"}}]`, table).wantOK()
			c.do("UpdateTable", "%s,%s", table, otherType).wantOK()
		},
		"other projection": func(c apiCaller) {
			table := c.createTable("projection")
			interrupt(c, table, strings.Replace(addIndexOnN, "ALL", "KEYS_ONLY", 1), nil).wantError(validationError)
			c.do("DescribeTable", "%s", table).wantOK("Table.GlobalSecondaryIndexes.0.Projection.ProjectionType=KEYS_ONLY")
		},
		"other type": func(c apiCaller) {
			table := c.createTable("type")
			interrupt(c, table, strings.Replace(otherType, "byN", "byS", 1), nil).wantError(validationError)
			c.do("DescribeTable", "%s", table).wantOK(oneIndex)
		},
	})
}
