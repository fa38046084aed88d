//go:build unix

package compat

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

var (
	rateField = []client.IndexField{{Pointer: "/rate", Type: client.IndexNumber}}
	tagsField = []client.IndexField{{Pointer: "/tags/*"}}
	doneField = []client.IndexField{{Pointer: "/done", Type: client.IndexBoolean}}
)

// indexUpgrade is a cluster whose default bucket has indexes.
type indexUpgrade struct {
	*proctest.Cluster
	t *testing.T
}

func (c indexUpgrade) must(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c indexUpgrade) via(node int) *client.Client {
	conn, err := grpc.NewClient(c.Node(node).Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	c.must(nil, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return client.Through(conn)
}

func (c indexUpgrade) set(key, value string) {
	c.must(c.via(0).Set(c.t.Context(), "default", client.NewKey(key, ""), []byte(value)))
}

// wantIndex creates an index unless it exists, and checks the keys that each node finds in it.
func (c indexUpgrade) wantIndex(name string, fields []client.IndexField, want string) {
	c.t.Helper()
	ctx := c.t.Context()
	for _, node := range c.AllIndexes() {
		x := c.via(node).Indexes("default")
		c.Within(proctest.WaitTimeout, "index "+name+" exists", func() bool {
			_, err := x.Create(ctx, name, fields)
			return err == nil
		})
		c.must(nil, x.Wait(ctx, name, nil))
		var got []string
		for item, err := range client.Items(x.Query(ctx, name, client.IndexRange{KeysOnly: true})) {
			c.must(nil, err)
			got = append(got, string(item.Key.Partition)+string(item.Versions[0].Value))
		}
		if strings.Join(got, " ") != want {
			c.t.Errorf("index %s on node %d has %q, want %s", name, node, got, want)
		}
	}
}

// wantLegacyCounts waits until all indexes report one indexed item and the given number of skipped ones.
func (c indexUpgrade) wantLegacyCounts(skipped int64) {
	x := c.via(0).Indexes("default")
	c.Within(proctest.WaitTimeout, "the indexes are counted", func() bool {
		list, _ := x.List(c.t.Context())
		for _, ix := range list {
			if !ix.Legacy || ix.Counts == nil || ix.Counts.Indexed != 1 || ix.Counts.Skipped != skipped {
				return false
			}
		}
		return len(list) > 0
	})
}

// TestIndexesKeepTheirMeaning creates indexes with release 0.3, stops all nodes and upgrades them.
func TestIndexesKeepTheirMeaning(t *testing.T) {
	long.Test(t)
	earlier := earlierRelease(t, release.Third).starling
	c := indexUpgrade{proctest.New(t, proctest.Options{Name: "rules", Nodes: 2, Binary: earlier}), t}
	current, err := proctest.Binary()
	c.must(nil, err)
	c.set("old", `{"rate":1,"tags":{"*":"z"}}`)
	c.set("new", `{"rate":".5","tags":["a","b"],"done":true}`)
	mustRun(t, earlier, c.Node(0).Client, "index", "create", "default", "literal", "/tags/*")
	mustRun(t, earlier, c.Node(0).Client, "index", "create", "default", "strict", "/rate:number")

	c.Terminate(proctest.WaitTimeout, c.AllIndexes()...)
	for i, n := range c.Servers {
		n.Process.Binary = current
		c.Restart(i)
	}
	c.WaitReady()
	wantOldMeaning := func() {
		c.wantIndex("literal", tagsField, "old")
		c.wantIndex("strict", rateField, "old")
	}
	wantOldMeaning()
	c.wantLegacyCounts(1)

	c.wantIndex("tags", tagsField, "new old")
	c.wantIndex("rate", rateField, "new old")
	c.wantIndex("done", doneField, "new")
	wantOldMeaning()
}
