package data

import (
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

// placedBucket has a placement and an array index.
const placedBucket = "placed"

// configureZone gives node i the zone that it had in testdata/writer.
func configureZone(r release.Release, i int, o *config.Config) {
	if r.HasPlacements {
		o.Zone = []string{"eu/a", "eu/b", "us/a", "us/b"}[i]
	}
}

// checkQueues checks that each stopped node has a complete purge queue with entries, and that the second
// node has its overflow hint.
func checkQueues(t *testing.T, dir string) {
	t.Helper()
	for i := range numNodes {
		s, err := storage.Open(storage.Options{Dir: filepath.Join(dir, nodeName(i))})
		if err != nil {
			t.Fatal(err)
		}
		if backlog := s.Purger().Backlog(); backlog.Migrating || backlog.OldestDue == 0 {
			t.Errorf("the purge queue of %s is %+v, want a complete queue with entries", nodeName(i), backlog)
		}
		if hints := s.HintStore().Overflows(); i == 1 && len(hints) == 0 {
			t.Errorf("%s has no overflow hint", nodeName(i))
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// checkPlacedBucket checks the placement of placedBucket, and queries its index.
func checkPlacedBucket(t *testing.T, cl *client.Client) {
	t.Helper()
	ctx := t.Context()
	want := client.Datacenters{"eu": 2, "us": 1}
	buckets, err := cl.ListBuckets(ctx, client.OnlyBucket(placedBucket))
	if err != nil || len(buckets) != 1 || !maps.Equal(buckets[0].Datacenters, want) {
		t.Errorf("got the buckets %+v, %v; want one with the placement %v", buckets, err, want)
	}
	indexes := cl.Indexes(placedBucket)
	if err := indexes.Wait(ctx, "by-tag", nil); err != nil {
		t.Fatal(err)
	}
	for tag, want := range map[string][]string{
		"all":   {"tagged 0", "tagged 1", "tagged 2", "tagged 3"},
		"tag 1": {"tagged 1", "tagged 3"},
	} {
		var got []string
		for item, err := range client.Items(indexes.Query(ctx, "by-tag", client.IndexRange{Equal: []string{tag}})) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, string(item.Key.Partition))
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("the items with the tag %q are %q, want %q", tag, got, want)
		}
	}
}

// checkBucketDefaults checks that a new bucket gets the defaults that testdata/writer set.
func checkBucketDefaults(t *testing.T, cl *client.Client) {
	t.Helper()
	want := client.Datacenters{"eu": 1, "us": 2}
	b, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "later"})
	if err != nil || !maps.Equal(b.Datacenters, want) || b.R != client.LocalQuorum {
		t.Errorf("got the new bucket %+v, %v; want the placement %v and R = local_quorum", b, err, want)
	}
}
