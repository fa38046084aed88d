package quota_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// measured is long enough for every node to measure a change.
const measured = 5 * time.Second

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func key(name any) client.Key { return client.NewKey(fmt.Sprint(name), "") }

func startCluster(t *testing.T) (*testcluster.Cluster, *client.Client) {
	c := testcluster.New(t, testcluster.Options{
		Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.Partitions = 16 },
	})
	return c, c.Client()
}

func create(t *testing.T, db *client.Client, b client.Bucket) {
	t.Helper()
	if _, _, err := db.CreateBucket(t.Context(), b); err != nil {
		t.Fatal(err)
	}
}

func errOf[T any](_ T, err error) error { return err }

func wantFull(t *testing.T, what string, err error) {
	t.Helper()
	e, _ := errors.AsType[*client.Error](err)
	if !errors.Is(err, client.ErrBucketQuota) || errors.Is(err, client.ErrOutcomeUnknown) || e.Tries > 1 {
		t.Errorf("%s: got %v, want BUCKET_QUOTA at the first attempt", what, err)
	}
}

func wantOK(t *testing.T, what string, err error) {
	t.Helper()
	if err != nil {
		t.Errorf("%s: %v", what, err)
	}
}

func wantMetric(t *testing.T, c *testcluster.Cluster, node int, prefix string) {
	t.Helper()
	web := c.HTTPClient()
	defer web.CloseIdleConnections()
	reply := must(web.Get("http://" + c.HTTPAddr(node) + "/metrics"))
	defer reply.Body.Close()
	var text bytes.Buffer
	if must(text.ReadFrom(reply.Body)); !strings.Contains(text.String(), "\n"+prefix) {
		t.Errorf("%s lacks the metric %s", c.Name(node), prefix)
	}
}

func TestBucketStopsNearQuotaAndResumes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const quota = 200_000
		c, db := startCluster(t)
		ctx, value := t.Context(), make([]byte, 1000)
		create(t, db, client.Bucket{Name: "team", MaxBytes: quota})
		// One partition key holds everything, and the load fills the bucket in ten seconds.
		var written []client.Key
		for i := range 320 {
			k := client.NewKey("hot", fmt.Sprint(i))
			if _, err := db.Put(ctx, "team", k, value); err == nil {
				written = append(written, k)
			} else if wantFull(t, "put", err); !strings.Contains(err.Error(), `bucket "team" holds`) {
				t.Fatalf("the error does not name the bucket: %v", err)
			}
			time.Sleep(50 * time.Millisecond)
		}
		size := must(db.ListBuckets(ctx, client.OnlyBucket("team"), client.WithUsage()))[0].Bytes
		if size < quota || size > quota*5/4 {
			t.Errorf("the bucket stopped at %d bytes, with a quota of %d", size, quota)
		}
		wantMetric(t, c, 2, `starling_bucket_quota_bytes{bucket="team"} 200000`)
		wantMetric(t, c, 2, `starling_bucket_quota_used_ratio{bucket="team"} 1.`)
		wantOK(t, "another bucket", errOf(db.Put(ctx, "default", key("k"), value)))

		for _, outcome := range db.BatchDelete(ctx, "team", written[:100]) {
			wantOK(t, "delete", outcome.Err)
		}
		time.Sleep(measured)
		wantOK(t, "put after deletes", errOf(db.Put(ctx, "team", key("k"), value)))
	})
}

func TestFullBucketRejectsOnlyGrowth(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		_, db := startCluster(t)
		ctx, value, all := t.Context(), []byte("12345"), client.W(client.All)
		policies := map[string]client.Conflict{
			"siblings": client.ConflictSiblings, "lww": client.ConflictLWW, "linear": client.ConflictLinearizable,
			"counter": client.ConflictCounter, "merge": client.ConflictMerge,
		}
		for name, policy := range policies {
			create(t, db, client.Bucket{Name: name, Conflict: policy, MaxBytes: 1 << 30})
		}
		plain, ids := []string{"siblings", "lww", "linear"}, map[string]client.RequestID{}
		for _, b := range plain {
			for _, k := range []string{"a", "b", "c", "d"} {
				must(db.Put(ctx, b, key(k), value))
			}
			ids[b] = must(db.Put(ctx, b, key("retried"), value)).RequestID
		}
		set := db.Collection("merge", "set")
		must(set.Add(ctx, "e", all))
		must(db.Counter("counter", key("n")).Add(ctx, 1, all))
		for name := range policies {
			must(db.AlterBucket(ctx, name, client.BucketChange{MaxBytes: 1}))
		}
		time.Sleep(measured)

		for _, b := range plain {
			wantFull(t, b+" new item", errOf(db.Put(ctx, b, key("new"), nil)))
			wantFull(t, b+" larger value", errOf(db.Set(ctx, b, key("a"), []byte("123456"))))
			wantFull(t, b+" batch", db.BatchPut(ctx, b, []client.PutItem{{Key: key("new"), Value: value}})[0].Err)
			if must(db.Get(ctx, b, key("new"))).Found() {
				t.Errorf("%s: a rejected put was stored", b)
			}
			wantOK(t, b+" retry", errOf(db.Put(ctx, b, key("retried"), value, client.WithRequestID(ids[b]))))
			wantOK(t, b+" same size", errOf(db.Set(ctx, b, key("a"), []byte("54321"))))
			wantOK(t, b+" touch", errOf(db.Touch(ctx, b, key("a"), time.Hour)))
			wantOK(t, b+" delete", errOf(db.Delete(ctx, b, key("b"))))
		}
		wantFull(t, "sibling", errOf(db.Put(ctx, "siblings", key("c"), value)))
		wantFull(t, "element", errOf(set.Add(ctx, "f")))
		wantFull(t, "counter", errOf(db.Counter("counter", key("m")).Add(ctx, 1)))
		wantOK(t, "remove element", errOf(set.Remove(ctx, "e")))
		wantOK(t, "reset counter", errOf(db.Delete(ctx, "counter", key("n"))))
		ref := func(k string) client.ItemRef { return client.ItemRef{Bucket: "linear", Key: key(k)} }
		wantFull(t, "transaction", errOf(db.Transactions().Write(ctx, []client.Action{ref("c").Delete(), ref("new").Put(value)})))
		wantFull(t, "transaction with a value like a table's delete marker",
			errOf(db.Transactions().Write(ctx, []client.Action{ref("marker").Put([]byte("{\"\":12345\n}"))})))
		wantOK(t, "transaction of deletes",
			errOf(db.Transactions().Write(ctx, []client.Action{ref("c").Check(client.IfPresent()), ref("d").Delete()})))

		create(t, db, client.Bucket{Name: "lww", Conflict: client.ConflictLWW}) // as an application does at startup
		_, _, err := db.CreateBucket(ctx, client.Bucket{Name: "lww", Conflict: client.ConflictLWW, MaxBytes: 2})
		if !errors.Is(err, client.ErrBucketExists) {
			t.Errorf("creating the bucket with another quota: %v", err)
		}
		if _, err := db.AlterBucket(ctx, "lww", client.BucketChange{MaxBytes: -1}); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("a negative quota: %v", err)
		}
		must(db.AlterBucket(ctx, "lww", client.BucketChange{NoMaxBytes: true}))
		time.Sleep(measured)
		wantOK(t, "put without a quota", errOf(db.Put(ctx, "lww", key("new"), value)))
	})
}

func TestSilentNodeKeepsItsSize(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, db := startCluster(t)
		create(t, db, client.Bucket{Name: "single", N: 1, MaxBytes: 1000})
		must(db.Put(t.Context(), "single", key("large"), make([]byte, 2000)))
		time.Sleep(measured)
		holders, _ := c.Owners("single", []byte("large"))
		elsewhere := 0
		for ; ; elsewhere++ {
			if owners, _ := c.Owners("single", key(elsewhere).Partition); owners[0] != holders[0] {
				break
			}
		}
		c.Crash(holders[0])
		time.Sleep(4 * measured)
		if _, err := db.Put(t.Context(), "single", key(elsewhere), nil); !errors.Is(err, client.ErrBucketQuota) {
			t.Errorf("got %v, want BUCKET_QUOTA", err)
		}
	})
}

func TestUserQuotasNeedTLS(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		db := testcluster.New(t, testcluster.Options{Nodes: 1}).Client()
		_, err := db.SetUserQuota(t.Context(), "app", client.UserQuotaChange{RequestsPerSecond: 1})
		if !strings.Contains(fmt.Sprint(err), "require TLS") {
			t.Errorf("a quota that cannot be enforced: %v", err)
		}
	})
}
