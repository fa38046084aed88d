//go:build unix

package compat

import (
	"errors"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestOldCommandDeletesNumberKey deletes an item of a table with the CLI of the latest release. That command first gets
// the key as text, which a node refuses to current clients.
func TestOldCommandDeletesNumberKey(t *testing.T) {
	long.Test(t)
	t.Parallel()
	release.Latest(t, func(t *testing.T, r release.Release) {
		earlier := earlierRelease(t, r)
		c := proctest.New(t, proctest.Options{Name: "table", Nodes: 1})
		db := c.Client()
		schema := table.Schema{Format: table.Format, Key: table.Key{Partition: []table.Attribute{{Name: "id", Type: attr.Number}}}}
		_, _, err := db.CreateBucket(t.Context(),
			client.Bucket{Name: "orders", Conflict: client.ConflictLinearizable, Schema: schema.Encode()})
		must(t, err)
		for _, args := range [][]string{{"set", "42", `{"id":{"N":"42"}}`}, {"delete", "42"}} {
			if got := runCommand(t, earlier.starling, c.Node(0).Client, append(args, "-b", "orders")...); got.code != 0 {
				t.Fatalf("%s: %+v", args[0], got)
			}
		}
		got, err := db.Get(t.Context(), "orders", client.Key{Partition: attr.Value{Type: attr.Number, Text: "42"}.KeyBytes()})
		if err != nil || got.Found() {
			t.Errorf("got %+v, %v; want no item", got, err)
		}
		if _, err := db.Get(t.Context(), "orders", client.NewKey("42", "")); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("a get of the text key returned %v, want a refusal", err)
		}
	})
}
