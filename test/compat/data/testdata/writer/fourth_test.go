//go:build !release_3473b90 && !release_29c39ac && !release_4c0d286

package writer

import (
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
)

var zones = [nodes]string{"eu/a", "eu/b", "us/a", "us/b"}

// configureRegions puts the nodes into two datacenters. The second node has room for few hints, so it
// stores an overflow hint.
func configureRegions(i int, o *config.Config) {
	o.Zone = zones[i%nodes] // a spare shares the zone of a member
	if i == 1 {
		o.HintBytesPerTarget = 1
	}
}

// writePlaced sets the bucket defaults, and fills a bucket with a placement and an array index, which it
// returns. The index raises the directory format to 5.
func (w *writer) writePlaced() []client.Bucket {
	w.t.Helper()
	ctx := w.t.Context()
	defaults := client.BucketDefaults{Datacenters: client.Datacenters{"eu": 1, "us": 2}, R: client.LocalQuorum}
	b := client.Bucket{
		Name: "placed", Datacenters: client.Datacenters{"eu": 2, "us": 1},
		Indexes: []client.Index{{Name: "by-tag", Fields: []client.IndexField{{Pointer: "/tags/*"}}}},
	}
	if _, _, err := w.cl.CreateBucket(ctx, b); err != nil {
		w.t.Fatal(err)
	}
	w.items(b.Name)
	for i := range 4 {
		w.put(b.Name, fmt.Sprint("tagged ", i), "", fmt.Sprintf(`{"tags":["all","tag %d"]}`, i%2))
	}
	if err := w.cl.SetBucketDefaults(ctx, defaults); err != nil {
		w.t.Fatal(err)
	}
	return []client.Bucket{b}
}
