package planted

const tableSchemaTest = "TestTableSchemaChanges/seed/1"

var schemaBugs = []Bug{
	{
		Name: "schema-ignores-promise", DetectingTest: tableSchemaTest,
		Description: "a schema change continues although a member has promised a higher ballot",
	},
	{
		Name: "schema-blind-write", DetectingTest: tableSchemaTest,
		Description: "a schema change overwrites a schema that it has not read",
	},
	{
		Name: "schema-index-unconfirmed", DetectingTest: tableSchemaTest, TestSchedule: 1,
		Description: "a concurrent schema change removes a table's new index",
	},
}

var schemaEdits = []edit{
	extendExpr("internal/metadata/schema.go", "!bytes.Equal(b.entry.GetSchemaPromised(), e.GetSchemaPromised())",
		`&& !planted.Is("schema-ignores-promise")`),
	extendExpr("internal/metadata/schema.go", "if bytes.Equal(schema, req.GetIfSchema())",
		`|| planted.Is("schema-blind-write")`),
	insertBefore("node/dynamodb/table_index.go", "_, err = r.alterSchema(",
		`if planted.Is("schema-index-unconfirmed") { return nil }`),
}
