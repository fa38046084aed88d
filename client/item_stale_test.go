package client_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/typed"
	"github.com/starling-db/starling/internal/testcluster"
)

// loneOwner is a cluster of five nodes with a bucket for each conflict policy, which is named after it. In each
// bucket, the items under one partition key have the same three owners.
type loneOwner struct {
	dataTypeFixture
	nodes      *testcluster.Cluster
	owners     []int // the first one survives
	partitions map[string]string
}

func withLoneOwner(t *testing.T, test func(loneOwner)) {
	testcluster.Test(t, func(t *testing.T) {
		l := loneOwner{nodes: testcluster.New(t, testcluster.Options{}), partitions: map[string]string{}}
		l.T, l.c = t, l.nodes.Client()
		l.owners, _ = l.nodes.Owners("default", []byte("k"))
		for _, policy := range []client.Conflict{
			client.ConflictSiblings, client.ConflictLWW, client.ConflictMerge, client.ConflictCounter,
		} {
			name := policy.String()
			l.createBucket(name, policy)
			for i := 0; l.partitions[name] == ""; i++ {
				if owners, _ := l.nodes.Owners(name, fmt.Append(nil, i)); slices.Equal(owners, l.owners) {
					l.partitions[name] = fmt.Sprint(i)
				}
			}
		}
		test(l)
	})
}

func (l loneOwner) key(bucket, sort string) client.Key {
	return client.NewKey(l.partitions[bucket], sort)
}

func (l loneOwner) set(bucket, sort, value string, level client.Level) {
	l.Helper()
	l.must(l.c.Set(l.Context(), bucket, l.key(bucket, sort), []byte(value), client.W(level), client.Strict()))
}

// loseOwners runs writes that only two owners receive, and then stops those two.
func (l loneOwner) loseOwners(missed func()) {
	l.nodes.Stop(l.owners[0])
	time.Sleep(30 * time.Second)
	missed()
	l.nodes.Stop(l.owners[1])
	l.nodes.Stop(l.owners[2])
	l.nodes.Start(l.owners[0])
}

func (l loneOwner) wantResult(call string, got *client.Result, err error, isStale bool, want ...string) {
	l.Helper()
	if err != nil {
		l.Fatalf("%s: %v", call, err)
	}
	var values []string
	for _, v := range got.Versions {
		values = append(values, string(v.Value))
	}
	if slices.Sort(values); got.Stale != isStale || !slices.Equal(values, want) {
		l.Errorf("%s returned %q with Stale = %t, want %q and %t", call, values, got.Stale, want, isStale)
	}
}

func TestStaleGetsAreMarked(t *testing.T) {
	withLoneOwner(t, func(l loneOwner) {
		ctx, key, missed := l.Context(), l.key("siblings", "a"), l.key("siblings", "b")
		reports := 0
		onStale := client.OnStale(func() { reports++ })
		l.set("siblings", "a", `"old"`, client.All)
		l.set("merge", "tea", "1", client.All)
		got, err := l.c.Get(ctx, "siblings", key, onStale)
		l.wantResult("a healthy Get", got, err, false, `"old"`)
		l.loseOwners(func() {
			l.set("siblings", "a", `"new"`, client.Quorum)
			l.set("siblings", "b", `"new"`, client.Quorum)
		})
		time.Sleep(2 * time.Minute)

		got, err = l.c.Get(ctx, "siblings", key)
		l.wantResult("Get", got, err, true, `"old"`)
		got, err = l.c.Get(ctx, "siblings", key, client.InSession(l.c.NewSession()))
		l.wantResult("Get in a session", got, err, true, `"old"`)
		batch := l.c.BatchGet(ctx, "siblings", []client.Key{key, missed})
		l.wantResult("BatchGet", batch[0].Result, batch[0].Err, true, `"old"`)
		l.wantNoQuorum("BatchGet of a missed item", batch[1].Err)
		_, err = l.c.Get(ctx, "siblings", missed, onStale)
		l.wantNoQuorum("Get of a missed item", err)
		if reports != 0 {
			t.Fatalf("OnStale ran %d times without a stale result", reports)
		}

		cart := l.c.Collection("merge", l.partitions["merge"])
		table := typed.Table[string]{Client: l.c, Bucket: "siblings"}
		value, _, typedErr := table.At(key).Get(ctx, onStale)
		quantity, getErr := cart.Get(ctx, "tea", onStale)
		has, hasErr := cart.Has(ctx, "tea", onStale)
		if err := errors.Join(typedErr, getErr, hasErr); err != nil || value != "old" || string(quantity) != "1" || !has ||
			reports != 3 {
			t.Errorf("got %q, %q and %t (%v) with %d reports, want old, 1 and true with 3", value, quantity, has, err, reports)
		}
	})
}

// A restarted owner knows that it may be behind, so even its absent items and its totals are stale. The reads
// are also eligible for coordination by the client.
func TestRestartedOwnerAnswersAlone(t *testing.T) {
	withLoneOwner(t, func(l loneOwner) {
		ctx, one := l.Context(), client.R(client.One)
		l.set("counter", "", "5", client.All)
		l.loseOwners(func() { l.set("siblings", "a", "new", client.Quorum) })
		var got *client.Result
		var err error
		l.nodes.Eventually("the owner answers", func() bool {
			got, err = l.c.Get(ctx, "siblings", l.key("siblings", "a"), one)
			return err == nil
		})
		l.wantResult("Get of a missed item", got, err, true)
		isStale := false
		total, err := l.c.Counter("counter", l.key("counter", "")).Value(ctx, one, client.OnStale(func() { isStale = true }))
		if err != nil || total != 5 || !isStale {
			t.Errorf("Value returned %d, %v with a report = %t, want 5 with a report", total, err, isStale)
		}
	})
}

func TestStaleUpdateLosesNothing(t *testing.T) {
	withLoneOwner(t, func(l loneOwner) {
		ctx, key := l.Context(), l.key("siblings", "a")
		l.set("siblings", "a", "old", client.All)
		l.set("lww", "a", "old", client.All)
		l.loseOwners(func() {
			l.set("siblings", "a", "new", client.Quorum)
			l.set("lww", "a", "new", client.Quorum)
		})
		time.Sleep(2 * time.Minute)

		change := func(current *client.Result) ([]byte, error) {
			value, err := current.Value()
			return append(value, '+'), err
		}
		if done, err := l.c.Update(ctx, "siblings", key, change); err != nil || !done.Stale {
			t.Errorf("Update returned %+v, %v, want a stale result", done, err)
		}
		if _, err := l.c.Update(ctx, "lww", l.key("lww", "a"), change); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("Update under last-write-wins returned %v, want ErrInvalidArgument", err)
		}
		_, err := l.c.Touch(ctx, "lww", l.key("lww", "a"), time.Second)
		l.wantNoQuorum("Touch", err)

		l.nodes.Start(l.owners[1])
		l.nodes.Start(l.owners[2])
		l.nodes.WaitReady()
		l.nodes.Settle()
		got, err := l.c.Get(ctx, "siblings", key, client.R(client.All))
		l.wantResult("Get after the outage", got, err, false, "new", "old+")
		got, err = l.c.Get(ctx, "lww", l.key("lww", "a"), client.R(client.All))
		l.wantResult("Get under last-write-wins", got, err, false, "new")
	})
}

func TestDeletesAcceptOneOwner(t *testing.T) {
	withLoneOwner(t, func(l loneOwner) {
		ctx, one := l.Context(), client.R(client.One)
		for _, name := range []string{"single", "batch", "range"} {
			l.set("siblings", name, "1", client.All)
			l.set("merge", name, "1", client.All)
		}
		l.set("counter", "", "5", client.All)
		l.loseOwners(func() {})
		time.Sleep(2 * time.Minute)

		cart := l.c.Collection("merge", l.partitions["merge"])
		for _, test := range []struct {
			bucket, sort string
			remove       func(bucket string, key client.Key, level client.CallOption) error
		}{
			{"siblings", "single", l.deleteItem},
			{"counter", "", l.deleteItem},
			{"siblings", "batch", func(bucket string, key client.Key, level client.CallOption) error {
				return l.c.BatchDelete(ctx, bucket, []client.Key{key}, level)[0].Err
			}},
			{"siblings", "range", func(bucket string, key client.Key, level client.CallOption) error {
				_, err := l.c.DeleteRange(ctx, bucket, key.Partition, client.RangeDelete{}, level)
				return err
			}},
			{"merge", "single", func(_ string, key client.Key, level client.CallOption) error {
				_, err := cart.Remove(ctx, string(key.Sort), level)
				return err
			}},
			{"merge", "range", func(_ string, _ client.Key, level client.CallOption) error {
				_, err := cart.Clear(ctx, level)
				return err
			}},
		} {
			key, call := l.key(test.bucket, test.sort), fmt.Sprintf("the delete %q in bucket %s", test.sort, test.bucket)
			l.wantNoQuorum(call, test.remove(test.bucket, key, client.R(client.Default)))
			if got, err := l.c.Get(ctx, test.bucket, key, one); err != nil || !got.Found() {
				t.Errorf("after %s failed, Get returned %+v, %v", call, got, err)
			}
			if err := test.remove(test.bucket, key, one); err != nil {
				t.Errorf("%s failed at R = 1: %v", call, err)
			}
			got, err := l.c.Get(ctx, test.bucket, key, one)
			l.wantResult("Get after "+call, got, err, false)
		}
	})
}

func (l loneOwner) deleteItem(bucket string, key client.Key, level client.CallOption) error {
	_, err := l.c.Delete(l.Context(), bucket, key, level)
	return err
}
