package client_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/memcluster"
)

// A restore recreates the indexes that the bucket had at the restore time.
func TestIndexesAreRestored(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		_, c := startArchivingCluster(t, configure, 1)
		ctx, x := t.Context(), c.Indexes(bucket)
		mustPut(t, c, client.NewKey("a", ""), "10")
		mustPut(t, c, client.NewKey("b", ""), `"+9"`) // indexed only if the restore keeps the version
		buildIndex(t, x, "n", rootNumberField)
		buildIndex(t, x, "dropped", rootNumberField)
		noError(t, x.Drop(ctx, "dropped"))
		time.Sleep(5 * time.Second)
		at := time.Now().Truncate(time.Second)
		time.Sleep(time.Second)
		mustPut(t, c, client.NewKey("later", ""), "1")
		buildIndex(t, x, "later", rootNumberField)
		noError(t, x.Drop(ctx, "n"))
		time.Sleep(20 * time.Second)

		_, _, err := c.CreateBucket(ctx, client.Bucket{Name: "existing"})
		noError(t, err)
		restored := map[string]client.Indexes{}
		for _, to := range []string{"new", "existing"} {
			_, err := c.RestoreBucket(ctx, client.RestoreRequest{Bucket: bucket, At: at, To: to, Apply: true})
			noError(t, err)
			restored[to] = c.Indexes(to)
		}
		other := openClient(t, memcluster.StartWith(t, func(c *config.Config) {
			configure(c)
			c.Cluster = "other"
		}, "default", "default"))
		_, err = other.RestoreCluster(ctx, client.ClusterRestoreRequest{At: at, Apply: true})
		noError(t, err)
		restored["other cluster"] = other.Indexes(bucket)
		time.Sleep(time.Minute)
		for target, x := range restored {
			if list, err := x.List(ctx); err != nil || len(list) != 1 || !list[0].Ready {
				t.Errorf("%s: the indexes are %+v, %v", target, list, err)
			}
			checkIndexMatches(t, x, `b="+9" a=10`)
		}
	})
}

// rewindIndexBuild resets a store's only index to the end of its first build step, and returns the number
// of indexed items. A test cannot interrupt the node's own build, which takes no simulated time.
func rewindIndexBuild(t *testing.T, s *storage.IndexStore) (items int) {
	var err error
	for id := range s.Progress() {
		noError(t, s.Add(t.Context(), id, s.Definition(id)))
		items, _, err = s.BuildStep(t.Context(), id)
		noError(t, err)
	}
	return items
}

// checkIndexBuilding checks that List, Query and Status agree on whether n1 is building the index "n".
func checkIndexBuilding(t *testing.T, c *client.Client, want bool) {
	t.Helper()
	list, err := c.Indexes(bucket).List(t.Context())
	noError(t, err)
	if ix := list[0]; ix.Ready == want || slices.Contains(ix.Building, "n1") != want ||
		ix.Progress == 0 || (ix.Progress < 1) != want {
		t.Errorf("building=%t: the index is %+v", want, ix)
	}
	_, err = queryIndex(t, c.Indexes(bucket), "n", client.IndexRange{})
	if errors.Is(err, client.ErrIndexBuilding) != want {
		t.Errorf("building=%t: the query returned %v", want, err)
	}
	s, err := c.Status(t.Context())
	noError(t, err)
	if n := s.Nodes[0].Troubles.IndexBuilds; (n > 0) != want {
		t.Errorf("building=%t: the status reports %d builds", want, n)
	}
}

func TestIndexBuildResumesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 300
		fs := vfs.NewCrashableMem()
		onDisk := func(o *node.Options) { o.FS = fs }
		cluster := memcluster.StartWithOptions(t, onDisk, "default")
		c := openClient(t, cluster)
		for i := range total {
			mustPut(t, c, client.NewKey(fmt.Sprint(i), ""), fmt.Sprint(i))
		}
		buildIndex(t, c.Indexes(bucket), "n", rootNumberField)
		synctest.Wait()
		indexed := rewindIndexBuild(t, cluster.Nodes[0].Real().Store().Indexes())
		// This write also makes the build position durable.
		_, err := c.Set(t.Context(), bucket, client.NewKey("0", ""), []byte("-1"))
		noError(t, err)
		checkIndexBuilding(t, c, true)

		fs = fs.CrashClone(vfs.CrashCloneCfg{})
		cluster.Nodes[0].Stop()
		c = openClient(t, memcluster.StartWithOptions(t, onDisk, "default"))
		x := c.Indexes(bucket)
		noError(t, x.Wait(timeoutContext(t), "n", nil))
		synctest.Wait()
		checkIndexBuilding(t, c, false)
		checkIndexMatches(t, x, "0=-1", "-1")
		if items, err := queryIndex(t, x, "n", client.IndexRange{}); err != nil || len(items) != total {
			t.Errorf("got %d of %d items: %v", len(items), total, err)
		}
		list, err := c.Tasks(t.Context())
		noError(t, err)
		if len(list.Tasks) != 1 || list.Tasks[0].Counter("items").Done != int64(total-indexed) {
			t.Errorf("got the tasks %+v, want one build of the remaining %d items", list.Tasks, total-indexed)
		}
	})
}

func TestIndexOfAnotherVersionIsRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		x := c.Indexes(bucket)
		buildIndex(t, x, "n", rootNumberField)
		time.Sleep(2 * time.Minute) // the pause between builds of one index
		original, err := index.Compile(index.Field{Type: index.Number})
		noError(t, err)
		store := cluster.Nodes[0].Real().Store().Indexes()
		for id := range store.Progress() {
			noError(t, store.Add(t.Context(), id, original))
		}
		mustPut(t, c, client.NewKey("a", ""), `".5"`)
		checkIndexMatches(t, x, "")
		buildIndex(t, x, "other", rootNumberField) // wakes the builder
		time.Sleep(2 * time.Minute)
		checkIndexMatches(t, x, `a=".5"`)
	})
}

// With five nodes, each stores a different part of the bucket.
func TestIndexCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 5)
		c := openClient(t, cluster)
		x := c.Indexes(bucket)
		values := []string{
			`["a","b"]`, `{`, `[]`, `[1]`, `["` + strings.Repeat("x", 5000) + `"]`, `[` + strings.Repeat(`"a",`, 2000) + `"a"]`,
		}
		for i, value := range values {
			if i == 3 {
				buildIndex(t, x, "n", client.IndexField{Pointer: "/*"})
			}
			for j := range 10 * (i + 1) {
				mustPut(t, c, client.NewKey(fmt.Sprint(i, j), ""), value)
			}
		}
		_, err := c.Delete(t.Context(), bucket, client.NewKey("0 0", ""))
		noError(t, err)
		mustPut(t, c, client.NewKey("0 1", ""), "a sibling that is not JSON")
		counts := func() client.IndexCounts {
			time.Sleep(time.Second)
			list, err := x.List(t.Context())
			noError(t, err)
			return *list[0].Counts
		}
		want := client.IndexCounts{
			Indexed: 119, Skipped: 90, NotJSON: 20, MissingField: 30, WrongType: 40,
		}
		if got := counts(); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		cluster.Nodes[4].Stop()
		if got := counts(); got.Indexed+got.Skipped < 189 || got.Indexed+got.Skipped > 229 {
			t.Errorf("with a node down, got %+v, want about %+v", got, want)
		}
	})
}
