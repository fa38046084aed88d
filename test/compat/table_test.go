//go:build unix

package compat

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestDeleteOfNumberKey checks the changelog's step for the command delete on a table with number keys. The latest
// release's CLI must fail against this release, and this release's CLI must work against both.
func TestDeleteOfNumberKey(t *testing.T) {
	long.Test(t)
	t.Parallel()
	release.Latest(t, func(t *testing.T, r release.Release) {
		earlier := earlierRelease(t, r).starling
		current, err := proctest.Binary()
		must(t, err)
		schema := table.Schema{Format: table.Format, Key: table.Key{Partition: []table.Attribute{{Name: "id", Type: attr.Number}}}}
		for _, server := range []string{earlier, current} {
			c := proctest.New(t, proctest.Options{Name: "table", Nodes: 1, Binary: server})
			_, _, err := c.Client().CreateBucket(t.Context(),
				client.Bucket{Name: "orders", Conflict: client.ConflictLinearizable, Schema: schema.Encode()})
			must(t, err)
			want := func(code int, cli string, args ...string) {
				t.Helper()
				if got := runCommand(t, cli, c.Node(0).Client, append(args, "-b", "orders")...); got.code != code {
					t.Fatalf("%s: got %+v, want exit code %d", strings.Join(args, " "), got, code)
				}
			}
			want(0, earlier, "set", "42", `{"id":{"N":"42"}}`)
			if server == current {
				want(2, earlier, "delete", "42")
			}
			want(0, earlier, "get", "42")
			want(0, current, "delete", "42")
			want(5, earlier, "get", "42")
		}
	})
}
