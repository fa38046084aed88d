package servercmd

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/node/dynamodb/table"
)

func TestDescribeTable(t *testing.T) {
	user := []table.Attribute{{Name: "user", Type: "S"}}
	total := []table.Attribute{{Name: "total", Type: "N"}}
	all := table.Projection{ProjectionType: "ALL"}
	some := table.Projection{ProjectionType: "INCLUDE", NonKeyAttributes: []string{"a", "b"}}
	schema := table.Schema{
		Format: table.Format,
		Key:    table.Key{Partition: user, Sort: []table.Attribute{{Name: "id", Type: "B"}}},
		Indexes: []table.Index{
			{Name: "totals", Key: table.Key{Partition: total}, Projection: some},
			{Name: "largest", Local: true, Key: table.Key{Partition: user, Sort: total}, Projection: all},
			{Name: "dropped", Key: table.Key{Partition: total}, Projection: all},
		},
	}
	b := client.Bucket{Schema: schema.Encode()}
	for _, ix := range schema.Indexes[:2] {
		b.Indexes = append(b.Indexes, client.Index{Name: ix.Name, Fields: ix.Fields()})
	}
	want := []console.SchemaFact{
		{Name: "DynamoDB table", Value: "partition key user (S); sort key id (B)"},
		{Name: "Global index totals", Value: "partition key total (N); projection INCLUDE a, b"},
		{Name: "Local index largest", Value: "partition key user (S); sort key total (N); projection ALL"},
	}
	if got := describeTable(b); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := describeTable(client.Bucket{Schema: `{"type":"object"}`}); got != nil {
		t.Errorf("the schema of another application is described as %q", got)
	}
}
