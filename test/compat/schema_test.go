//go:build unix

package compat

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// writeSchemas sends two requests to node n and returns their errors. The first creates a bucket
// with a schema, and the second sets the schema of the default bucket.
func writeSchemas(t *testing.T, n *proctest.Node, bucket string) (errs [2]error) {
	conn, err := grpc.NewClient(n.Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := client.Through(conn)
	_, _, errs[0] = c.CreateBucket(t.Context(), client.Bucket{Name: bucket, Schema: "s"})
	_, errs[1] = c.AlterBucket(t.Context(), "default", client.BucketChange{Schema: "s"})
	return errs
}

func TestSchemasRequireUpgrade(t *testing.T) {
	long.Test(t)
	earlier := earlierRelease(t, release.Second)
	currentBinary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	c := proctest.New(t, proctest.Options{Name: "schema", Nodes: 2, Binary: earlier.starling})
	for i := range 2 {
		c.Within(proctest.WaitTimeout, "both requests ask for an upgrade", func() bool {
			errs := writeSchemas(t, c.Node(0), "early")
			if errs[0] == nil || errs[1] == nil {
				t.Fatalf("a request succeeded with %d upgraded nodes: %v", i, errs)
			}
			return strings.Count(fmt.Sprint(errs), "upgrade") == len(errs)
		})
		c.Terminate(proctest.WaitTimeout, i)
		c.Node(i).Process.Binary = currentBinary
		c.Restart(i)
		c.WaitReady()
	}
	c.Within(proctest.WaitTimeout, "the schemas are stored", func() bool {
		return writeSchemas(t, c.Node(0), "late") == [2]error{}
	})
	c.Terminate(proctest.WaitTimeout, c.AllIndexes()...)
	if got := runCommand(t, earlier.starling, "", c.Node(0).Process.Args...); got.code != 1 ||
		!strings.Contains(got.stderr, "only later versions") {
		t.Errorf("the earlier release did not refuse to start: %+v", got)
	}
}
