package cli

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/long"
)

// wantSettings checks entries of bucketSettings, such as "b 2 map[eu:2] quorum quorum".
func (c cli) wantSettings(t *testing.T, want ...string) {
	t.Helper()
	got := c.bucketSettings(t)
	for _, entry := range want {
		if !strings.Contains(got, "{"+entry+"}") {
			t.Errorf("want {%s} in %s", entry, got)
		}
	}
}

func TestBucketDefaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu eu us us")
		c.wantLine(t, "bucket defaults -n eu=3", cmdenv.ExitUsage, "has 2 nodes")
		c.wantLine(t, "bucket defaults -n 2 -w 3", cmdenv.ExitUsage, "replication factor")
		c.mustRunLines(t, "bucket create old", "bucket defaults -n eu=2,us=2 -w 3", "bucket defaults -r local_quorum",
			"bucket create old", "bucket create new --addr n4:7400", "bucket create own -n 2 -r one")
		c.wantLine(t, "bucket create old -n 4", cmdenv.ExitPrecondition, "exists")
		importer := c
		importer.stdin = `{"k":"a"}`
		importer.mustRunLines(t, "import imported - --partition-key k")
		w := &regionWorkload{cli: c, apiNode: "n3"}
		w.createTable(t, "table")
		w.dynamoDB(t, "TransactWriteItems", `{"TransactItems":[{"Put":{"TableName":"table","Item":{"id":{"S":"a"}}}},
			{"Put":{"TableName":"table","Item":{"id":{"S":"b"}}}}]}`)
		c.wantSettings(t, "old 3 <nil> quorum quorum", "new 4 map[eu:2 us:2] local_quorum three", "own 2 <nil> one two",
			"imported 4 map[eu:2 us:2] local_quorum three", "table 4 map[eu:2 us:2] quorum quorum")
		c.wantLine(t, "cluster evacuate us", cmdenv.ExitOK, "_transactions  eu=2,us=2")

		c.stopNodes(3, 4)
		c.mustRunLines(t, evacuateUS, "bucket create later", "set k v -b later", "bucket defaults --reset",
			"bucket create later", "bucket create plain")
		c.wantSettings(t, "later 2 map[eu:2] local_quorum two", "plain 2 <nil> quorum quorum")
	})
}

func TestNewPlacementWhileNodeIsDown(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu eu eu us us")
		c.stopNodes(3)
		time.Sleep(30 * time.Second)
		newRegionWorkload(t, c, "n1", "eu=3,us=2").round(t)

		c.mustRunLines(t, "cluster remove n3", "bucket create same -n eu=3,us=2")
		c.wantLine(t, "bucket create other -n us=2", cmdenv.ExitPrecondition, "changes are staged")
		c.wantLine(t, "cluster plan", cmdenv.ExitOK, "staged: n3")
	})
}
