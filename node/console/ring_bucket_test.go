package console

import (
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

func TestRingPageDefaultsToUserBucket(t *testing.T) {
	info := &client.Ring{Epoch: &ring.Epoch{}, Buckets: []client.Bucket{
		{Name: "_transactions", N: 3, Internal: true}, {Name: "carts", N: 3}, {Name: "default", N: 3},
	}}
	for selected, want := range map[string]string{"": "carts", "_transactions": "_transactions"} {
		page := &ringPage{Bucket: selected}
		if selectBucketGroup(info, page); page.Bucket != want {
			t.Errorf("selecting %q shows %q, want %q", selected, page.Bucket, want)
		}
	}
}
