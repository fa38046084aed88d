package console_test

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// TestEachReadOfSiblingsCountsOnce reads items in every way, and compares the cluster's count after each read.
func TestEachReadOfSiblingsCountsOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, 3)
		ctx, db := t.Context(), c.admin
		indexed := client.Bucket{Name: "b", Indexes: []client.Index{{Name: "ix", Fields: []client.IndexField{{Pointer: "/a"}}}}}
		for _, b := range []client.Bucket{
			indexed, {Name: "lww", Conflict: client.ConflictLWW}, {Name: "merge", Conflict: client.ConflictMerge},
		} {
			_, _, err := db.CreateBucket(ctx, b)
			must(0, err)
		}
		must(0, db.Indexes("b").Wait(ctx, "ix", nil))
		put := func(bucket string, key client.Key, opts ...client.CallOption) *client.Written {
			return must(db.Put(ctx, bucket, key, []byte(`{"a":"x"}`), append(opts, client.W(client.All))...))
		}
		both, single := client.NewKey("p", "<mark>"), client.NewKey("p", "single")
		deleted, expired := client.NewKey("p", "deleted"), client.NewKey("p", "expired")
		for _, bucket := range []string{"b", "b", "lww", "lww", "merge", "merge"} {
			put(bucket, both)
		}
		put("b", single)
		put("b", expired, client.TTL(time.Second))
		put("b", expired)
		first := put("b", deleted)
		put("b", deleted)
		must(db.Delete(ctx, "b", deleted, client.WithContext(first.Context), client.W(client.All)))
		time.Sleep(time.Minute) // the client learns of the buckets

		var total uint64
		check := func(name string, want uint64, read func()) {
			t.Helper()
			read()
			var sum uint64
			for _, b := range must(db.Activity(ctx, client.ActivityScope{Conflicts: &client.ConflictQuery{}})).Conflicts.Siblings.Buckets {
				sum += b.Reads
			}
			if sum-total != want {
				t.Errorf("%s: counted %d reads, want %d", name, sum-total, want)
			}
			total = sum
		}
		drain := func(pages func(func(client.Page, error) bool)) func() {
			return func() {
				for page, err := range pages {
					must(page, err)
				}
			}
		}
		check("items without several values", 0, func() {
			must(db.Get(ctx, "lww", both))
			must(db.Get(ctx, "merge", both))
			must(db.Get(ctx, "b", single))
			must(db.Get(ctx, "b", expired))
			if r := must(db.Get(ctx, "b", deleted)); len(r.Versions) != 2 {
				t.Fatalf("got %v, want a value and a tombstone", r.Versions)
			}
		})
		direct := db.Stats().Compared
		check("client-coordinated gets", 5, func() {
			for range 5 {
				must(db.Get(ctx, "b", both, client.R(client.All)))
			}
		})
		if got := db.Stats().Compared - direct; got != 5 {
			t.Errorf("the client coordinated %d of 5 gets", got)
		}
		check("get", 1, func() { must(db.Get(ctx, "b", both, client.WithExplain())) })
		check("get in a session", 1, func() { must(db.Get(ctx, "b", both, client.InSession(db.NewSession()))) })
		check("HTTP get", 1, func() { c.request("admin", "GET", c.Node(1).Addrs().API+"/v1/buckets/b/items/p?sort=%3Cmark%3E", "") })
		check("batch", 1, func() { db.BatchGet(ctx, "b", []client.Key{single, both}) })
		check("query", 1, drain(db.Query(ctx, "b", both.Partition, client.Range{})))
		check("index query", 1, drain(db.Indexes("b").Query(ctx, "ix", client.IndexRange{})))
		check("scan", 1, drain(db.Scan(ctx, "b", client.ScanOptions{})))
		check("prefix scan", 1, drain(db.Scan(ctx, "b", client.ScanOptions{Prefix: both.Partition})))
		check("scan of keys", 0, drain(db.Scan(ctx, "b", client.ScanOptions{KeysOnly: true})))
		check("set", 0, func() { must(db.Set(ctx, "b", both, nil)) })

		c.wantPage("viewer", "/conflicts", 200, `"Reads" class="n">13<`, "!mark", `!class="problem"`)
		c.wantPage("viewer", "/conflicts?bucket=b", 403, "!mark")
		c.wantPage("viewer", "/", 200, "13 reads returned siblings in bucket b", "choosing.md", "!mark")
		c.wantPage("admin", "/conflicts?bucket=b", 200, "&lt;mark&gt;", `"Values" class="n">2<`, "!<mark", "!single")

		metrics := func() (all string) {
			for i := range 3 {
				_, text := c.request("viewer", "GET", c.HTTPAddr(i)+"/metrics", "")
				all += text
			}
			return all
		}
		if text := textMismatch(metrics(), []string{`sibling_reads_total{bucket="b"}`, `!sibling_reads_total{bucket="default"}`}); text != "" {
			t.Errorf("the metrics do not match %q", text)
		}

		must(0, db.DropBucket(ctx, "b"))
		if strings.Contains(metrics(), "sibling_reads_total") {
			t.Error("the dropped bucket still has a metric")
		}
		_, _, err := db.CreateBucket(ctx, indexed)
		must(0, err)
		c.wantPage("admin", "/conflicts?bucket=b", 200, "No reads with siblings", "!mark")
	})
}
