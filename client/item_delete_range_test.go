package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// partitionFixture is the partition key "p" of a new bucket.
type partitionFixture struct {
	*testing.T
	c      *client.Client
	bucket string
}

func newPartitionFixture(t *testing.T, c *client.Client, policy client.Conflict) partitionFixture {
	_, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: policy.String(), Conflict: policy})
	noError(t, err)
	return partitionFixture{t, c, policy.String()}
}

func (f partitionFixture) put(value string, sortKeys ...string) {
	for _, sortKey := range sortKeys {
		_, err := f.c.Put(f.Context(), f.bucket, client.NewKey("p", sortKey), []byte(value))
		noError(f.T, err)
	}
}

func (f partitionFixture) delete(r client.RangeDelete) (client.Deleted, error) {
	return f.c.DeleteRange(f.Context(), f.bucket, []byte("p"), r)
}

// want checks the values in a range, which are listed as "SORT=VALUE".
func (f partitionFixture) want(r client.Range, want ...string) {
	f.Helper()
	var got []string
	for item, err := range client.Items(f.c.Query(f.Context(), f.bucket, []byte("p"), r)) {
		noError(f.T, err)
		for _, v := range item.Versions {
			if !v.Tombstone {
				got = append(got, fmt.Sprintf("%s=%s", item.Key.Sort, v.Value))
			}
		}
	}
	count, err := f.c.Count(f.Context(), f.bucket, []byte("p"), r)
	if !slices.Equal(got, want) || count != int64(len(want)) || err != nil {
		f.Errorf("%s holds %q and counts %d, %v; want %q", f.bucket, got, count, err, want)
	}
}

func TestDeleteRangeBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPartitionFixture(t, openClient(t, startCluster(t, 1)), client.ConflictLWW)
		keys := []string{"", "a", "a\x00", "a\xff", "a\xff\xff", "b", "\xff", "\xff\x00"}
		bounds := [][]byte{nil, {}, []byte("a\x00"), []byte("b")}
		for _, prefix := range []string{"", "a", "a\x00", "a\xff", "\xff"} {
			for i := range len(bounds) * len(bounds) {
				r := client.RangeDelete{Prefix: []byte(prefix), From: bounds[i/len(bounds)], To: bounds[i%len(bounds)]}
				var selected, others []string
				for _, key := range keys {
					isBelowEnd := r.To == nil || key <= string(r.To)
					if strings.HasPrefix(key, prefix) && key >= string(r.From) && isBelowEnd {
						selected = append(selected, key+"=")
					} else {
						others = append(others, key+"=1")
					}
				}
				f.put("1", keys...)
				f.want(client.Range{Prefix: r.Prefix, From: r.From, To: r.To, KeysOnly: true}, selected...)
				if prefix == "" {
					r.Prefix = nil
				}
				if r.From != nil && len(r.From) == 0 || r.To != nil && len(r.To) == 0 {
					continue // see TestEmptyFilterIsRefused
				}
				if d, err := f.delete(r); err != nil || d.Items != int64(len(selected)) {
					t.Errorf("%+v: deleted %d items, %v; want %q", r, d.Items, err, selected)
				}
				f.want(client.Range{}, others...)
			}
		}
	})
}

// An unset variable must not widen a delete, an undo or a grant.
func TestEmptyFilterIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		f := newPartitionFixture(t, openClient(t, cluster), client.ConflictLWW)
		f.put("1", "", "a", "b")
		wantRefusal := func(name string, err error) {
			t.Helper()
			if !errors.Is(err, client.ErrInvalidArgument) || !strings.Contains(err.Error(), "is empty") {
				t.Errorf("%s: got %v", name, err)
			}
		}
		empty, a := []byte(""), []byte("a")
		for _, r := range []client.RangeDelete{{Prefix: empty}, {Prefix: empty, To: a}, {From: empty, To: a}, {To: empty}} {
			_, err := f.delete(r)
			wantRefusal(fmt.Sprintf("%+v", r), err)
		}
		_, err := f.c.StartUndo(t.Context(), client.UndoRequest{
			Bucket: f.bucket, From: time.Now().Add(-time.Minute), To: time.Now(), Prefix: empty, Apply: true,
		})
		wantRefusal("undo", err)
		wantRefusal("grant", f.c.GrantRights(t.Context(), []client.Grant{{To: "app", Right: 1, Bucket: f.bucket, Prefix: empty}}))

		// The node checks the requests of other gRPC clients.
		for name, change := range map[string]func(*pb.DeleteRangeRequest){
			"from": func(r *pb.DeleteRangeRequest) { r.From = empty },
			"to":   func(r *pb.DeleteRangeRequest) { r.To = empty },
		} {
			cluster.Intercept(func(_ context.Context, _ string, m any) error {
				if r, ok := m.(*pb.DeleteRangeRequest); ok {
					change(r)
				}
				return nil
			})
			_, err := f.delete(client.RangeDelete{})
			wantRefusal(name, err)
		}
		f.want(client.Range{}, "=1", "a=1", "b=1")
	})
}

func TestResumedDeleteRangeSparesLaterWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 3))
		for policy := client.ConflictSiblings; policy <= client.ConflictCounter; policy++ {
			f := newPartitionFixture(t, c, policy)
			f.put("1", "a", "b", "c")
			begun, err := f.delete(client.RangeDelete{Progress: func(client.Deleted) error { return context.Canceled }})
			if !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			f.put("2", "b", "d")
			if _, err := f.delete(client.RangeDelete{Resume: begun.Resume, Prefix: []byte("a")}); err == nil {
				t.Error("the token was accepted for another range")
			}
			for range 2 {
				if d, err := f.delete(client.RangeDelete{Resume: begun.Resume}); err != nil || d.Spared != 2 {
					t.Errorf("%v: %+v, %v", policy, d, err)
				}
				f.want(client.Range{}, "b=2", "d=2")
			}
			noError(t, c.DropBucket(t.Context(), f.bucket))
			if _, err := newPartitionFixture(t, c, policy).delete(client.RangeDelete{Resume: begun.Resume}); err == nil {
				t.Error("the token was accepted for a recreated bucket")
			}
		}
	})
}

func TestDeleteRangeIsSeenAsOrdinaryDeletes(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		c := openClient(t, memcluster.StartWith(t, configure, "default"))
		noError(t, c.SetArchiving(ctx, true))
		f := newPartitionFixture(t, c, client.ConflictLWW)
		_, err := c.Indexes(f.bucket).Create(ctx, "i", []client.IndexField{{}})
		noError(t, err)
		f.put(`"v"`, "a", "b", "c")
		time.Sleep(10 * time.Second)
		from := time.Now()
		_, err = f.delete(client.RangeDelete{To: []byte("b")})
		noError(t, err)
		time.Sleep(10 * time.Second)

		var seen []string
		for changes, err := range c.Watch(ctx, f.bucket, client.WatchOptions{From: from}) {
			noError(t, err)
			for _, e := range changes.Events {
				seen = append(seen, fmt.Sprintf("%s deleted=%v", e.Key.Sort, !(&client.Result{Versions: e.Versions}).Found()))
			}
			if len(seen) >= 2 {
				break
			}
		}
		for item, err := range client.Items(c.Indexes(f.bucket).Query(ctx, "i", client.IndexRange{})) {
			noError(t, err)
			seen = append(seen, fmt.Sprintf("%s indexed", item.Key.Sort))
		}
		slices.Sort(seen)
		if want := []string{"a deleted=true", "b deleted=true", "c indexed"}; !slices.Equal(seen, want) {
			t.Errorf("got %q, want %q", seen, want)
		}
		task, err := c.StartUndo(ctx, client.UndoRequest{Bucket: f.bucket, From: from, To: from.Add(3 * time.Second), Apply: true})
		noError(t, err)
		_, err = c.WaitTask(ctx, task.ID, func(*client.Task) {})
		noError(t, err)
		f.want(client.Range{}, `a="v"`, `b="v"`, `c="v"`)
	})
}

func TestKeysOnlyAndCountTransferNoValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		f := newPartitionFixture(t, openClient(t, cluster), client.ConflictLWW)
		f.put("secret", "a", "aa", "b")
		cluster.InterceptReplies(func(_ context.Context, _ string, m any) error {
			if strings.Contains(fmt.Sprint(m), "secret") {
				t.Errorf("the node sent %v", m)
			}
			return nil
		})
		f.want(client.Range{Prefix: []byte("a"), KeysOnly: true}, "a=", "aa=")
	})
}
