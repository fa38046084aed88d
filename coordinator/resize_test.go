package coordinator

import (
	"errors"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// beginResize starts changing the replication factor of a bucket that was created with N=3.
func (c *fakeCluster) beginResize(bucket uint64, to int) {
	c.t.Helper()
	next, err := c.epoch.Begin(c.epoch.Base.Renumber(c.epoch.Base.Version()+1), ring.Resize{Bucket: bucket, Made: 3, To: to})
	if err != nil {
		c.t.Fatal(err)
	}
	c.epoch = next
}

// TestLevelsDuringResize checks that while N changes between three and five, a majority is two of
// the three owners and three of the five. A numeric level applies to both layouts.
func TestLevelsDuringResize(t *testing.T) {
	for name, shrinks := range map[string]bool{"grows": false, "shrinks": true} {
		t.Run(name, func(t *testing.T) {
			for _, test := range []struct {
				level int
				up    []int // indexes of the live owners
				ok    bool
			}{
				{ring.Majority, []int{0, 1, 2}, true},
				{ring.Majority, []int{0, 2, 4}, true},
				{ring.Majority, []int{0, 1}, false},
				{ring.Majority, []int{0, 3, 4}, false},
				{ring.All, []int{0, 1, 2, 3, 4}, true},
				{ring.All, []int{0, 1, 2, 3}, false},
				{2, []int{0, 1}, true},
				{2, []int{0, 3}, false},
				{1, []int{0}, true},
			} {
				withFakeTime(t, func(t *testing.T) {
					c := newFakeCluster(t, 6)
					item, owners := c.itemAndNodes("cart", 5)
					c.beginResize(item.Bucket, 5)
					if shrinks {
						c.epoch, _ = c.epoch.Commit() // cannot fail for a joint epoch
						c.beginResize(item.Bucket, 3)
					}
					for i, n := range owners {
						if !slices.Contains(test.up, i) {
							n.down = true
							c.setHealth(n.id, Down)
						}
					}
					// The caller may have read the bucket's settings before its N changed.
					_, err := owners[0].coord.Put(t.Context(), PutRequest{
						Item: item, Group: 3, W: test.level, Strict: true, Write: testWrite(1, "a", causal.Past{}),
					})
					if (err == nil) != test.ok || err != nil && !errors.Is(err, ErrTooFewLiveReplicas) {
						t.Errorf("a write at %d with %v: %v", test.level, test.up, err)
					}
					_, err = owners[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: test.level, Strict: true})
					if (err == nil) != test.ok || err != nil && !errors.Is(err, ErrTooFewLiveReplicas) {
						t.Errorf("a read at %d with %v: %v", test.level, test.up, err)
					}
				})
			}
		})
	}
}

// TestResizeInvalidatesPlan checks that a coordinator unaware that N is growing to five learns
// it from a replica and writes to all five owners.
func TestResizeInvalidatesPlan(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 6)
		item, owners := c.itemAndNodes("cart", 5)
		before := c.epoch
		c.beginResize(item.Bucket, 5)
		owners[0].setEpoch(before)
		mustPut(t, owners[0], PutRequest{
			Item: item, Group: 3, W: ring.All, Strict: true, Write: testWrite(1, "a", causal.Past{}),
		})
		if held := countHolders(owners, item, "a"); held != 5 {
			t.Errorf("%d of 5 owners hold it", held)
		}
	})
}
