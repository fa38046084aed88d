package coordinator

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// expiringState returns a state with one value that is written now and expires after ttl.
func expiringState(seq byte, value string, ttl time.Duration) causal.State {
	w := testWrite(seq, value, causal.Past{})
	w.TTL = ttl
	return createVersionOn(causal.State{}, causal.Actor(100)+causal.Actor(seq), time.Now().UnixMilli(), w)
}

// wallClockHLC returns the current fake time as an HLC.
func wallClockHLC() causal.HLC { return causal.NewHLC(time.Now().UnixMilli(), 0) }

// Get returns the timestamp at which to evaluate expiration and leaves filtering to the caller.
// Expired versions stay in the state and are read-repaired as usual.
func TestGetOfAnExpiredItem(t *testing.T) {
	for _, test := range []struct {
		name string
		wait time.Duration
		live bool
	}{
		{"a millisecond early", time.Minute - time.Millisecond, true},
		{"at expiry", time.Minute, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				c := newFakeCluster(t, 3)
				item, nodes := c.itemAndNodes("k", 3)
				s := expiringState(1, "v", time.Minute)
				nodes[0].merge(item, s, ring.NodeID{}) // the others have missed it
				time.Sleep(test.wait)
				got, err := nodes[0].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 3, Strict: true})
				if err != nil {
					t.Fatal(err)
				}
				if got.AsOf != wallClockHLC() || got.State.LiveAt(got.AsOf) != test.live ||
					!slices.Equal(sortedValues(got.State), []string{"v"}) {
					t.Errorf("live at %v is %t, of %v", got.AsOf, got.State.LiveAt(got.AsOf), sortedValues(got.State))
				}
				if !got.State.Context().Covers(s.Versions[0].Dot) {
					t.Error("the context does not cover the value")
				}
				synctest.Wait()
				for i, n := range nodes {
					if n.state(item).Digest() != s.Digest() {
						t.Errorf("owner %d was not repaired", i)
					}
				}
			})
		})
	}
}

// Only the coordinator's clock determines whether a value has expired.
func TestExpiryUsesCoordinatorClock(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("p", 3)
		item.Sort = []byte("a")
		s := expiringState(1, "v", time.Minute)
		for _, n := range nodes {
			n.merge(item, s, ring.NodeID{})
		}
		ahead := func() causal.HLC { return causal.NewHLC(time.Now().Add(time.Minute).UnixMilli(), 0) }
		nodes[1].coord.clock.(*fakeClock).peek = ahead
		prefix := causal.ItemKey{Bucket: 1, Partition: item.Partition}
		for i, want := range []bool{true, false, true} {
			got, err := nodes[i].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 2})
			if err != nil || got.State.LiveAt(got.AsOf) != want {
				t.Errorf("get through %d: live is %t (%v)", i, got.State.LiveAt(got.AsOf), err)
			}
			if items := readAllSortKeys(t, nodes[i], prefix, 5, false); (len(items) == 1) != want {
				t.Errorf("range through %d: %v", i, items)
			}
		}
	})
}

// Like deleted items, expired items do not count toward the limit or end a page.
func TestLimitExcludesExpiredItems(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("p", 3)
		for i := range 12 {
			at := item
			at.Sort = fmt.Appendf(nil, "%02d", i)
			ttl := time.Minute
			if i%4 == 3 {
				ttl = time.Hour
			}
			for _, n := range nodes {
				n.merge(at, expiringState(byte(i), string(at.Sort), ttl), ring.NodeID{})
			}
		}
		time.Sleep(2 * time.Minute)
		prefix := []byte(encodeItem(item))
		page, err := nodes[0].coord.Range(t.Context(), PageRequest{
			Bucket: 1, Group: 3, R: 2, Token: ring.TokenOf(1, item.Partition),
			Start: prefix, End: append(bytes.Clone(prefix), 0xff), LimitItems: 2,
		})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, it := range page.Items {
			got = append(got, string(it.Key[len(prefix):]))
		}
		if !slices.Equal(got, []string{"03", "07"}) || page.Done || page.AsOf != wallClockHLC() {
			t.Errorf("%v, done is %t, as of %v", got, page.Done, page.AsOf)
		}
	})
}

// A retry keeps the first attempt's expiration time, regardless of its own TTL or arrival time.
func TestARetryKeepsTheExpiry(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemAndNodes("k", 3)
		w := testWrite(1, "v", causal.Past{})
		w.TTL = time.Minute
		first := mustPut(t, nodes[0], PutRequest{Item: item, Group: 3, W: 3, Write: w})
		if first.Version.ExpiresAt.Millis() != first.Version.Dot.HLC.Millis()+60_000 {
			t.Fatalf("created at %v, expires at %v", first.Version.Dot.HLC, first.Version.ExpiresAt)
		}
		time.Sleep(30 * time.Second)
		w.TTL = time.Hour
		again := mustPut(t, nodes[1], PutRequest{Item: item, Group: 3, W: 3, Write: w})
		if !again.IsDuplicate || again.Version.ExpiresAt != first.Version.ExpiresAt {
			t.Errorf("repeated is %t, expires at %v, before at %v", again.IsDuplicate, again.Version.ExpiresAt,
				first.Version.ExpiresAt)
		}
	})
}
