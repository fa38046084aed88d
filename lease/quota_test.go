package lease

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// The server recognizes a renewal by the stored value, so this test also guards that format.
func TestFullBucketRenewsLeases(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		db := testcluster.New(t, testcluster.Options{Nodes: 1}).Client()
		ctx, in := t.Context(), Bucket("team")
		check := func(what string, err, want error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Fatalf("%s: got %v, want %v", what, err, want)
			}
		}
		_, _, err := db.CreateBucket(ctx, client.Bucket{Name: "team", Conflict: client.ConflictLinearizable, MaxBytes: 1})
		check("create", err, nil)
		held, err := Take(ctx, db, "job", in, TTL(time.Minute), Label(strings.Repeat("<", maxLabelBytes)))
		check("take", err, nil)
		time.Sleep(5 * time.Second) // the node measures the bucket
		_, err = Renew(ctx, db, "job", held.Token, in)
		check("first renewal", err, nil)
		held, err = Renew(ctx, db, "job", held.Token, in, TTL(10*time.Minute+time.Millisecond))
		check("longer TTL", err, nil)
		stored := string(held.encode())
		for what, value := range map[string]string{
			"padding":      stored + strings.Repeat(" ", 100),
			"longer label": strings.Replace(stored, `"label":"`, `"label":"x`, 1),
		} {
			_, err := db.Set(ctx, "team", client.NewKey("job", ""), []byte(value), client.TTL(time.Minute))
			check(what, err, client.ErrBucketQuota)
		}
		check("release", Release(ctx, db, "job", held.Token, in), nil)
	})
}
