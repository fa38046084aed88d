//go:build unix

package dynamodb

import (
	"testing"
)

// TestTableChangesDuringOutage recreates and alters tables while one node is down. After its
// restart, that node must serve the new table definitions.
func TestTableChangesDuringOutage(t *testing.T) {
	c := startCluster(t)
	createTable(t, c.db, "replaced")
	createTable(t, c.db, "altered")
	runScript(t, c.db, "PutItem TableName: replaced, Item: {pk: a} -> ok")

	all := c.endpoints
	c.Kill9(2)
	c.endpoints = all[:2]
	runScript(t, c.db, `use replaced
DeleteTable -> ok
CreateTable BillingMode: PAY_PER_REQUEST, {{attrs "id:N g:N"}}, {{key "id"}},
  GlobalSecondaryIndexes: [{IndexName: global, {{key "g"}}, Projection: {ProjectionType: ALL}}] -> ok
TransactWriteItems TransactItems: [{Put: {Item: {id: 1, g: 1}}}] -> ok
Scan IndexName: global -> Count: 1
use altered
PutItem Item: {pk: a, g: 1} -> ok
UpdateTable {{attrs "g:N"}},
  GlobalSecondaryIndexUpdates: [{Create: {IndexName: global, {{key "g"}}, Projection: {ProjectionType: ALL}}}] -> ok
await DescribeTable -> Table: {GlobalSecondaryIndexes: [{IndexStatus: ACTIVE}]}
UpdateTable DeletionProtectionEnabled: true -> ok`)

	c.Restart(2)
	c.WaitReady()
	c.endpoints = all[2:]
	runScript(t, c.db, `use altered
DeleteTable -> invalid
PutItem Item: {pk: b, g: x} -> invalid
Scan IndexName: global -> Items: [{pk: a, g: 1}]
use replaced
PutItem Item: {pk: b} -> invalid
Scan -> Items: [{id: 1, g: 1}]`)
}
