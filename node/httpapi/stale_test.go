package httpapi

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// unconfirmed is the problem of a request that needs owners which are down.
const unconfirmed = "reason=QUORUM_UNAVAILABLE"

// wantStale checks whether a response has the header that marks it as stale.
func (r response) wantStale(isStale bool) response {
	r.t.Helper()
	if got := r.Header.Get("Starling-Stale"); (got == "true") != isStale {
		r.t.Errorf("%s %s: Starling-Stale is %q", r.Request.Method, r.Request.URL, got)
	}
	return r
}

// keyOwnedBy returns a partition key that has the given owners.
func (c *apiCaller) keyOwnedBy(bucket string, owners []int) string {
	for i := 0; ; i++ {
		if got, _ := c.cluster.Owners(bucket, fmt.Append(nil, i)); slices.Equal(got, owners) {
			return fmt.Sprint(i)
		}
	}
}

// keyOwnedByOthers returns a partition key of the default bucket that the caller's node does not own.
func (c *apiCaller) keyOwnedByOthers() (key string, owners []int) {
	for i := 0; ; i++ {
		if owners, _ = c.cluster.Owners("default", fmt.Append(nil, i)); !slices.Contains(owners, 0) {
			return fmt.Sprint(i), owners
		}
	}
}

func TestOneOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{API: New})
		c := newCaller(t, cluster, nil)
		c.do("PUT sets", `{"conflict":"merge"}`).want(201)
		c.do("PUT sums", `{"conflict":"counter"}`).want(201)
		key, owners := c.keyOwnedByOthers()
		item := " default/items/" + key + "?sort="
		fields, counter := " sets/maps/"+c.keyOwnedBy("sets", owners), " sums/counters/"+c.keyOwnedBy("sums", owners)
		batch := func(sort string) string {
			return fmt.Sprintf(`{"items":[{"partition_key":%q,"sort_key":%q}]}`, key, sort)
		}
		for _, sort := range []string{"single", "batch", "range", "range&siblings=keep"} {
			c.do("PUT"+item+sort+"&w=all", "old").want(200)
		}
		c.do("PUT"+fields+"/tea?w=all", "1").want(200)
		c.do("POST"+counter+"?w=all&delta=5", "").want(200)
		c.do("GET"+item+"single", "").wantValue("old").wantStale(false)
		c.do("GET"+item+"single&format=json", "").want(200, "stale=")

		cluster.Stop(owners[0])
		time.Sleep(30 * time.Second)
		c.do("PUT"+item+"missed&strict", "new").want(200)
		cluster.Stop(owners[1])
		cluster.Stop(owners[2])
		time.Sleep(30 * time.Second)
		cluster.Start(owners[0])
		cluster.Eventually("the owner answers", func() bool { return c.do("GET"+item+"missed&r=one", "").StatusCode != 503 })
		c.do("GET"+item+"missed&r=one", "").want(404).wantStale(true) // the owner knows that it may be behind
		c.do("GET"+counter+"?r=one", "").want(200, "value=5", "stale=true").wantStale(true)
		time.Sleep(2 * time.Minute)

		c.do("GET"+item+"single", "").wantValue("old").wantStale(true)
		c.do("HEAD"+item+"single", "").want(200).wantStale(true)
		c.do("GET"+item+"range", "").want(300).wantStale(true)
		c.do("GET"+item+"single&format=json", "").want(200, "versions.0.value=old", "stale=true").wantStale(true)
		c.do("GET"+fields+"/tea", "").wantValue("1").wantStale(true)
		c.do("POST default/batch/get", batch("single")).want(200, "results.0.item.stale=true")
		for _, path := range []string{
			item + "missed", counter, fields, " default/query/" + key, " default/count/" + key, " default/items",
		} {
			c.do("GET"+path, "").want(503, unconfirmed)
		}
		c.do("GET default/count/"+key, "", "Starling-Partial", "true").want(503, unconfirmed)
		c.do("GET default/count/"+key+"?r=one", "").want(200, "count=3", "complete=true")

		c.do("POST default/batch/delete", batch("batch")).want(200, "results.0.error."+unconfirmed)
		c.do("POST default/batch/delete?r=one", batch("batch")).want(200, "failed=0")
		c.do("GET"+item+"batch&r=one", "").want(404)
		for _, path := range []string{item + "single&", counter + "?", fields + "/tea?"} {
			c.do("DELETE"+path, "").want(503, unconfirmed, "outcome=rejected")
			c.do("DELETE"+path+"r=one", "").want(200)
		}
		c.do("DELETE default/query/"+key+"?all", "").want(503, unconfirmed)
		c.do("DELETE default/query/"+key+"?all&r=one", "").want(200, "deleted=1")
		c.do("GET"+counter+"?r=one", "").want(200, "value=0", "stale=")
		c.do("GET"+fields+"?r=one", "").want(200, "fields.#=0")
		c.do("GET default/count/"+key+"?r=one", "").want(200, "count=0")
	})
}

func TestFeedAndIndexWithOneOwner(t *testing.T) {
	var archive config.Config
	useArchive(t, &archive)
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{API: New, Configure: func(_ int, c *config.Config) {
			c.Archive, c.ArchiveKey, c.Partitions = archive.Archive, archive.ArchiveKey, 16
		}})
		db, c := cluster.Client(), newCaller(t, cluster, nil)
		c.do("PUT default/indexes/kind", `{"fields":[{"pointer":"/kind"}]}`).want(201)
		err := errors.Join(db.SetArchiving(t.Context(), true), db.Indexes("default").Wait(t.Context(), "kind", nil))
		if err != nil {
			t.Fatal(err)
		}
		key, owners := c.keyOwnedByOthers()
		c.do("PUT default/items/"+key+"?w=all", `{"kind":"tea"}`).want(200)
		time.Sleep(time.Minute) // the feed can then find the item only through its scan
		cluster.Stop(owners[1])
		cluster.Stop(owners[2])
		time.Sleep(30 * time.Second)

		c.do("GET default/indexes/kind/items?equal=tea", "").want(503)
		c.do("GET default/indexes/kind/items?equal=tea&r=one", "").want(200, "items.0.partition_key="+key)
		c.do("GET default/watch?since=beginning", "").want(503, unconfirmed)
		event, _ := c.do("GET default/watch?since=beginning&r=one", "").want(200).nextEvent("change")
		event.want(200, "partition_key="+key)
	})
}
