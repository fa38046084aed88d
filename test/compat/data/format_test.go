package data

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
)

// currentFormat is the format of a plain directory with which this release has served.
const currentFormat = 7

// A node that waits beside an old member must be able to return to its release. It therefore neither raises
// its format nor stores an index, although the members that serve tell it about one.
func TestWaitingNodeKeepsItsFormat(t *testing.T) {
	long.Test(t)
	r, versions := release.Second, map[int]string{}
	c := newClusterWithVersions(t, r, unpackGolden(t, r.Testdata("")), openTime, versions)
	for i := 1; i < numNodes; i++ {
		c.Start(i)
	}
	c.WaitReady()
	_, err := c.ClientAt(1).Indexes("default").Create(t.Context(), "by-value", []client.IndexField{{}})
	must(t, err)
	c.Stop(3)
	versions[3] = "0.7.0"
	c.Start(3)
	c.Eventually("gossip has spread the version of n4", func() bool {
		const message = "counts as dead, because its release is too old"
		return strings.Contains(c.Log(1), message) && strings.Contains(c.Log(2), message)
	})

	c.Start(0)
	store := c.Node(0).Store()
	c.Eventually("n1 waits", func() bool { return strings.Contains(c.Node(0).NotReady(), "found n4 (0.7.0)") })
	if format, indexes := store.Identity().Format, store.Indexes().Progress(); format > 2 || len(indexes) > 0 {
		t.Fatalf("the waiting node has format %d and the indexes %v", format, indexes)
	}

	c.Stop(3)
	c.Eventually("n1 stores the index", func() bool { return len(store.Indexes().Progress()) == 1 })
	if got := store.Identity().Format; got != currentFormat {
		t.Errorf("n1 has format %d, want %d", got, currentFormat)
	}
}
