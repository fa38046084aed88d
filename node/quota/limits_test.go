package quota_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func usage(t *testing.T, db *client.Client, bucket string) client.Bucket {
	return must(db.ListBuckets(t.Context(), client.OnlyBucket(bucket), client.WithUsage()))[0]
}

func TestTenantCannotEscapeLimits(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		must(0, c.admin.GrantRights(ctx, []client.Grant{{To: "app", Right: client.PermissionManage, Bucket: "*"}}))
		must(c.admin.SetBucketLimit(ctx, "app-*", client.BucketLimitChange{MaxBytes: 1000}))
		must(c.admin.SetBucketLimit(ctx, "app-*", client.BucketLimitChange{TotalBytes: 3000}))
		time.Sleep(measured)
		app := c.Client(client.WithTLS(c.tlsFor("app")))
		put := func(bucket, name string) error { // 1,000 bytes
			defer time.Sleep(measured)
			return errOf(app.Put(ctx, bucket, key(name), make([]byte, 999)))
		}
		if _, err := app.SetBucketLimit(ctx, "app-a", client.BucketLimitChange{MaxBytes: 9999}); !errors.Is(err, client.ErrPermission) {
			t.Errorf("the tenant sets a limit: %v", err)
		}

		create(t, app, client.Bucket{Name: "app-a"})
		wantOK(t, "below the limit", put("app-a", "1"))
		wantFull(t, "new bucket", put("app-a", "2"))
		if _, err := app.AlterBucket(ctx, "app-a", client.BucketChange{MaxBytes: 1001}); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("a quota above the limit: %v", err)
		}
		must(app.AlterBucket(ctx, "app-a", client.BucketChange{NoMaxBytes: true}))
		wantFull(t, "without its own quota", put("app-a", "2"))
		must(0, app.DropBucket(ctx, "app-a"))
		create(t, app, client.Bucket{Name: "app-a", MaxBytes: 1 << 30})
		wantOK(t, "after a drop", put("app-a", "1"))
		wantFull(t, "created with a larger quota", put("app-a", "2"))
		want := client.QuotaUse{UsedBytes: 1000, MaxBytes: 1000, Pattern: "app-*"}
		if got := usage(t, app, "app-a").Quota; got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}

		must(c.admin.SetBucketLimit(ctx, "app-a", client.BucketLimitChange{MaxBytes: 9999}))
		wantOK(t, "with an exception", put("app-a", "2"))
		create(t, app, client.Bucket{Name: "app-b"})
		wantOK(t, "below the total", put("app-b", "1"))
		create(t, app, client.Bucket{Name: "app-c"})
		wantFull(t, "a further bucket", put("app-c", "1"))
		wantFull(t, "an exception within the total", put("app-a", "3"))
		wantOK(t, "another name", put("default", "1"))
		want = client.QuotaUse{UsedBytes: 3000, MaxBytes: 3000, Pattern: "app-*", Total: true}
		if got := usage(t, app, "app-c").Quota; got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		must(c.admin.SetBucketLimit(ctx, "app-*", client.BucketLimitChange{NoTotalBytes: true}))
		wantOK(t, "without the total", put("app-c", "1"))
	})
}

func TestIndexesCountTowardQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		_, db := startCluster(t)
		ctx := t.Context()
		create(t, db, client.Bucket{
			Name: "team", MaxBytes: 2000, Indexes: []client.Index{{Name: "tags", Fields: []client.IndexField{{Pointer: "/*"}}}},
		})
		// Each of the five entries repeats the key.
		must(db.Put(ctx, "team", key(strings.Repeat("k", 500)), []byte(`["a","b","c","d","e"]`)))
		time.Sleep(measured)
		b := usage(t, db, "team")
		if b.IndexBytes < 5*500 || b.IndexBytes > 5*530 || b.Quota.UsedBytes != b.Bytes+b.IndexBytes {
			t.Errorf("%d bytes of items and %d of indexes count as %+v", b.Bytes, b.IndexBytes, b.Quota)
		}
		wantFull(t, "put", errOf(db.Put(ctx, "team", key("new"), nil)))
		must(0, db.Indexes("team").Drop(ctx, "tags"))
		time.Sleep(measured)
		wantOK(t, "put without the index", errOf(db.Put(ctx, "team", key("new"), nil)))
	})
}

func TestExpiredItemsFreeQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		_, db := startCluster(t)
		const ttl = 20 * time.Second
		ctx := t.Context()
		fill := func(bucket string, quota int64, valueBytes int) {
			create(t, db, client.Bucket{Name: bucket, Conflict: client.ConflictLWW})
			for i := range 10 {
				must(db.Put(ctx, bucket, key(fmt.Sprintf("%0100d", i)), make([]byte, valueBytes), client.TTL(ttl)))
			}
			must(db.Put(ctx, bucket, key("live"), nil, client.TTL(time.Hour)))
			must(db.AlterBucket(ctx, bucket, client.BucketChange{MaxBytes: quota}))
		}
		fill("values", 5000, 900)
		fill("keys", 500, 0)
		fill("roomy", 1<<20, 900)
		time.Sleep(measured)
		for _, b := range []string{"values", "keys"} {
			wantFull(t, b, errOf(db.Put(ctx, b, key("new"), nil)))
		}
		time.Sleep(ttl + 70*time.Second)
		// A bucket that is far from its quota waits for the purge, which needs no rewrite.
		for b, want := range map[string]int64{"values": 4, "keys": 4, "roomy": 10_004} {
			if got := usage(t, db, b).Quota.UsedBytes; got != want {
				t.Errorf("%s: %d bytes count, want %d", b, got, want)
			}
			wantOK(t, b, errOf(db.Put(ctx, b, key("new"), nil)))
		}
	})
}

// The discard of a value with a long TTL is due up to 4.4 minutes late.
func TestLongTTLFreesQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 1})
		db, ctx := c.Client(), t.Context()
		create(t, db, client.Bucket{Name: "b", Conflict: client.ConflictLWW, MaxBytes: 2000})
		const rounding = 1 << 18 * time.Millisecond
		ttl := 17*rounding - time.Duration(time.Now().UnixNano())%rounding + time.Second
		must(db.Put(ctx, "b", key("live"), make([]byte, 1696)))
		must(db.Put(ctx, "b", key("expiring"), make([]byte, 900), client.TTL(ttl)))
		time.Sleep(ttl + 90*time.Second)
		for range 60 {
			if got := usage(t, db, "b").Quota.UsedBytes; got != 1700 {
				t.Fatalf("%d bytes count, want the 1700 of the live item", got)
			}
			time.Sleep(5 * time.Second)
		}
	})
}

func TestOverwritesCannotGrowIndexes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		_, db := startCluster(t)
		for _, b := range []client.Bucket{{Name: "plain"}, {Name: "linear", Conflict: client.ConflictLinearizable}} {
			b.MaxBytes, b.Indexes = 100, []client.Index{{Name: "tags", Fields: []client.IndexField{{Pointer: "/*"}}}}
			create(t, db, b)
			set := func(value string) error {
				return errOf(db.Set(t.Context(), b.Name, key(strings.Repeat("k", 500)), []byte(value)))
			}
			wantOK(t, b.Name+": one entry", set(`["a","a","a"]`))
			time.Sleep(measured)
			wantOK(t, b.Name+": another entry", set(`["b","b","b"]`))
			wantFull(t, b.Name+": three entries", set(`["a","b","c"]`))
			wantFull(t, b.Name+": two entries in a smaller value", set(`["a","b"]`))
		}
	})
}
