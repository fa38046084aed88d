package outages

import "slices"

const (
	table      = `"TableName":"table"`
	withStream = `,"StreamSpecification":{"StreamEnabled":true,"StreamViewType":"NEW_IMAGE"}`
	tableKey   = `{"p":{"S":"a"}}`
	tableItem  = table + `,"Key":` + tableKey
)

func createTable(settings string) step {
	return do("CreateTable", table+settings+`,"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"p","KeyType":"HASH"}],
		"AttributeDefinitions":[{"AttributeName":"p","AttributeType":"S"}]`, `"TableArn":"(?P<table>[^"]+)"`)
}

var enableStream = do("UpdateTable", table+withStream, `"LatestStreamArn":"(?P<stream>[^"]+)"`)

func itemWith(value string) string { return `"Item":{"p":{"S":"a"},"k":{"S":"` + value + `"}}` }

func tableItemSteps() []step {
	const statement = `"Statement":"SELECT * FROM \"table\" WHERE p = 'a'","ConsistentRead":true`
	return []step{
		createTable(withStream),
		do("PutItem", table+","+itemWith("first"), anything),
		do("GetItem", tableItem+`,"ConsistentRead":true`, `first`),
		do("UpdateItem", tableItem+`,"UpdateExpression":"SET twin = k","ReturnValues":"UPDATED_NEW"`, `twin.*first`),
		do("Query", table+`,"ConsistentRead":true,"KeyConditionExpression":"p = :p","ExpressionAttributeValues":{":p":{"S":"a"}}`, `twin`),
		do("Scan", table+`,"ConsistentRead":true`, `twin`),
		do("DeleteItem", tableItem+`,"ReturnValues":"ALL_OLD"`, `twin`),
		do("BatchWriteItem", `"RequestItems":{"table":[{"PutRequest":{`+itemWith("second")+`}}]}`, `"UnprocessedItems":{}`),
		do("BatchGetItem", `"RequestItems":{"table":{"ConsistentRead":true,"Keys":[`+tableKey+`]}}`, `second`),
		do("TransactWriteItems", `"TransactItems":[{"Put":{`+table+`,`+itemWith("third")+`}}]`, anything),
		do("TransactGetItems", `"TransactItems":[{"Get":{`+tableItem+`}}]`, `third`),
		do("ExecuteTransaction", `"TransactStatements":[{"Statement":"UPDATE \"table\" SET k = 'last' WHERE p = 'a'"}]`, anything),
		do("ExecuteStatement", statement, `last`),
		do("BatchExecuteStatement", `"Statements":[{`+statement+`}]`, `last`),

		do("ListStreams", table, `"StreamArn":"(?P<stream>[^"]+)"`),
		do("DescribeStream", `"StreamArn":"$stream"`, `"ShardId":"(?P<shard>[^"]+)"`),
		do("GetShardIterator", `"StreamArn":"$stream","ShardId":"$shard","ShardIteratorType":"TRIM_HORIZON"`, `:"(?P<iterator>[^"]+)"`),
		await("GetRecords", `"ShardIterator":"$iterator"`, `first.*twin.*REMOVE.*second.*third.*last`),
		do("UpdateTable", table+`,"StreamSpecification":{"StreamEnabled":false}`, anything),
		await("DescribeStream", `"StreamArn":"$stream"`, `"DISABLED"`),
	}
}

// tableAdminSteps follows tableItemSteps.
func tableAdminSteps() []step {
	const isActive = `"IndexStatus":"ACTIVE"`
	staysActive := slices.Repeat([]step{pause, do("DescribeTable", table, isActive)}, 10)
	return slices.Concat([]step{
		do("UpdateTable", table+`,"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}],
			"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"global","Projection":{"ProjectionType":"ALL"},
			"KeySchema":[{"AttributeName":"k","KeyType":"HASH"}]}}]`, `global`),
		await("DescribeTable", table, isActive),
		do("Scan", table+`,"IndexName":"global"`, `last`),
	}, staysActive, []step{
		do("TagResource", `"ResourceArn":"$table","Tags":[{"Key":"a","Value":"1"},{"Key":"b","Value":"2"}]`, anything),
		do("UntagResource", `"ResourceArn":"$table","TagKeys":["a"]`, anything),
		do("ListTagsOfResource", `"ResourceArn":"$table"`, `\[{"Key":"b","Value":"2"}\]`),
		do("UpdateTimeToLive", table+`,"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"ttl"}`, anything),
		await("DescribeTimeToLive", table, `"ENABLED"`),
		markTime("now"),
		do("PutItem", table+`,"Item":{"p":{"S":"a"},"ttl":{"N":"$now"}}`, anything),
		await("GetItem", tableItem, `^{}$`),
		do("DescribeEndpoints", ``, `"Address"`),
		do("DescribeLimits", ``, `CapacityUnits`),
		do("DeleteTable", table, anything),
		do("ListTables", ``, `"TableNames":\[\]`),
	})
}
