package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// appendWord returns an Update callback that adds a word to a set of words.
func appendWord(word string) func(*client.Result) ([]byte, error) {
	return func(current *client.Result) ([]byte, error) {
		value, err := current.Value()
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return nil, err
		}
		return []byte(strings.TrimSpace(string(value) + " " + word)), nil
	}
}

func mustUpdate(
	t *testing.T, c *client.Client, key client.Key, f func(*client.Result) ([]byte, error),
	opts ...client.CallOption,
) *client.Updated {
	t.Helper()
	u, err := c.Update(t.Context(), bucket, key, f, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		key := client.NewKey("k", "")
		drop := func(*client.Result) ([]byte, error) { return nil, client.ErrDelete }
		if u := mustUpdate(t, c, key, drop); u.Found || u.Written != nil {
			t.Fatalf("there was nothing to delete: %+v", u)
		}
		u := mustUpdate(t, c, key, appendWord("a"))
		if string(u.Value) != "a" || !u.Found || u.Versions != 1 || u.Written == nil || u.Written.RequestID.IsZero() {
			t.Fatalf("%+v", u)
		}
		// The returned context is valid for the next write.
		if w := mustPut(t, c, key, "b", client.WithContext(u.Context)); w.Versions != 1 {
			t.Fatalf("%+v", w)
		}
		if u = mustUpdate(t, c, key, appendWord("c")); string(u.Value) != "b c" || u.Versions != 1 {
			t.Fatalf("%+v", u)
		}
		writes := callCounts(cluster.Nodes, "Put")
		u = mustUpdate(t, c, key, func(*client.Result) ([]byte, error) { return nil, client.ErrKeep })
		if string(u.Value) != "b c" || u.Written != nil || u.Versions != 1 ||
			fmt.Sprint(writes) != fmt.Sprint(callCounts(cluster.Nodes, "Put")) {
			t.Fatalf("%+v", u)
		}
		callbackErr := errors.New("not enough apples")
		_, err := c.Update(t.Context(), bucket, key, func(*client.Result) ([]byte, error) { return nil, callbackErr })
		var e *client.Error
		if !errors.Is(err, callbackErr) || !errors.As(err, &e) || e.Op != "update" {
			t.Fatal(err)
		}
		if u = mustUpdate(t, c, key, drop); u.Found || u.Value != nil || u.Written == nil || u.Versions != 1 {
			t.Fatalf("%+v", u)
		}
		if r := mustGet(t, c, key); r.Found() {
			t.Fatalf("%+v", r)
		}
		if u = mustUpdate(t, c, key, appendWord("again")); string(u.Value) != "again" || u.Versions != 1 {
			t.Fatalf("over a tombstone: %+v", u)
		}
	})
}

// If another write lands between Update's read and write, Update resolves the resulting siblings
// when it can, without calling the callback again.
func TestUpdateWithConcurrentWriter(t *testing.T) {
	for _, test := range []struct {
		name     string
		r        client.Resolver
		value    string
		versions int
	}{
		{"resolved", unionResolver, "a b", 1},
		{"no resolver", nil, "a", 2},
		{"a resolver that fails", failingResolver, "a", 2},
		{"resolved to nothing", deletingResolver, "", 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := openClient(t, startCluster(t, 1))
				key := client.NewKey(test.name, "")
				changed := 0
				u := mustUpdate(t, c, key, func(current *client.Result) ([]byte, error) {
					changed++
					mustPut(t, c, key, "b")
					return appendWord("a")(current)
				}, client.WithResolver(test.r))
				if string(u.Value) != test.value || u.Found != (test.value != "") ||
					u.Versions != test.versions || changed != 1 {
					t.Fatalf("changed %d times: %+v", changed, u)
				}
				if u.Context.IsZero() != (test.versions > 1) {
					t.Fatalf("want a context if and only if no siblings remain: %+v", u)
				}
				r, err := c.Get(t.Context(), bucket, key, client.WithResolver(nil))
				if err != nil || test.versions != max(len(r.Versions), 1) {
					t.Fatalf("%+v, %v", r, err)
				}
			})
		})
	}
}

// Without a Resolver, the callback receives the siblings and its result replaces them all.
func TestUpdateOfSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		key := client.NewKey("k", "")
		mustPut(t, c, key, "a")
		mustPut(t, c, key, "b")
		if _, err := c.Update(t.Context(), bucket, key, appendWord("c")); !errors.Is(err, client.ErrSiblings) {
			t.Fatal(err)
		}
		u := mustUpdate(t, c, key, func(current *client.Result) ([]byte, error) {
			return unionResolver(key, current.Versions)
		})
		if string(u.Value) != "a b" || u.Versions != 1 {
			t.Fatalf("%+v", u)
		}
		mustPut(t, c, key, "z")
		if u = mustUpdate(t, c, key, appendWord("c"),
			client.WithResolver(unionResolver)); string(u.Value) != "a b z c" ||
			u.Versions != 1 {
			t.Fatalf("%+v", u)
		}
	})
}

// None of many concurrent updates to one item is lost.
func TestConcurrentUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.BucketResolver(bucket, unionResolver))
		key := client.NewKey("k", "")
		var writers sync.WaitGroup
		for i := range 12 {
			writers.Go(func() {
				if _, err := c.Update(t.Context(), bucket, key, appendWord(fmt.Sprintf("%02d", i))); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		value, err := mustGet(t, c, key).Value()
		if words := strings.Fields(string(value)); err != nil || len(words) != 12 {
			t.Fatalf("%v, %v", words, err)
		}
	})
}

// If a blind write precedes each of its writes, Update stops resolving after a bounded number of
// attempts.
func TestUpdateTriesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c, rival := openClient(t, cluster), openClient(t, cluster)
		key := client.NewKey("k", "")
		var rivalWriting atomic.Bool
		cluster.Intercept(func(ctx context.Context, method string, _ any) error {
			if method != "Put" || !rivalWriting.CompareAndSwap(false, true) {
				return nil
			}
			defer rivalWriting.Store(false)
			_, err := rival.Put(ctx, bucket, key, []byte("x"))
			return err
		})
		u := mustUpdate(t, c, key, appendWord("a"), client.WithResolver(unionResolver))
		if u.Versions != 2 || string(u.Value) != "a x" || !u.Context.IsZero() {
			t.Fatalf("%+v", u)
		}
		if reads := callCounts(cluster.Nodes, "Get")[0]; reads != 8 {
			t.Fatalf("%d reads", reads)
		}
	})
}

// Once its write has succeeded, Update reports success even if resolving the siblings fails.
func TestUpdateSucceedsWhenResolutionFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.MaxTries(1))
		key := client.NewKey("k", "")
		u := mustUpdate(t, c, key, func(current *client.Result) ([]byte, error) {
			mustPut(t, c, key, "b")
			cluster.Intercept(func(_ context.Context, method string, _ any) error {
				if method == "Get" {
					return status.Error(codes.Unavailable, "gone")
				}
				return nil
			})
			return appendWord("a")(current)
		}, client.WithResolver(unionResolver))
		if u.Versions != 2 || string(u.Value) != "a" || u.Written == nil {
			t.Fatalf("%+v", u)
		}
	})
}

// An Update whose reply was lost can be retried with the request ID from its error.
func TestUpdateRetryIsIdempotent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.MaxTries(1))
		key := client.NewKey("k", "")
		cluster.Nodes[0].InterceptReplies(func(_ context.Context, method string, _ any) error {
			if method == "Put" {
				return status.Error(codes.Unavailable, "lost")
			}
			return nil
		})
		_, err := c.Update(t.Context(), bucket, key, appendWord("once"))
		var e *client.Error
		if !errors.Is(err, client.ErrOutcomeUnknown) || !errors.As(err, &e) || e.RequestID.IsZero() {
			t.Fatal(err)
		}
		cluster.Nodes[0].InterceptReplies(nil)
		u := mustUpdate(t, c, key, appendWord("twice"), client.WithRequestID(e.RequestID))
		if string(u.Value) != "once" || !u.Written.Repeated || u.Written.RequestID != e.RequestID ||
			u.Context.IsZero() {
			t.Fatalf("%+v, %+v", u, u.Written)
		}
	})
}

// Every failed write reports the request ID to retry with, even batch items that share an error.
func TestErrorsIncludeRequestIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.MaxTries(1))
		key := client.NewKey("k", "")
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method == "Ring" {
				return nil
			}
			return status.Error(codes.Unavailable, "gone")
		})
		idOf := func(err error) client.RequestID {
			t.Helper()
			var e *client.Error
			if !errors.As(err, &e) {
				t.Fatal(err)
			}
			return e.RequestID
		}
		id, err := c.NewRequestID()
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Put(t.Context(), bucket, key, nil, client.WithRequestID(id))
		if idOf(err) != id {
			t.Fatal(idOf(err))
		}
		_, err = c.Delete(t.Context(), bucket, key, client.WithRequestID(id))
		if idOf(err) != id {
			t.Fatal(idOf(err))
		}
		_, err = c.Get(t.Context(), bucket, key)
		if !idOf(err).IsZero() {
			t.Fatal("a read error has a request ID")
		}
		o := c.BatchPut(t.Context(), bucket, []client.PutItem{{Key: key, RequestID: id}, {Key: key}})
		if idOf(o[0].Err) != id || idOf(o[1].Err) == id || idOf(o[1].Err).IsZero() {
			t.Fatalf("%v, %v", o[0].Err, o[1].Err)
		}
	})
}

func TestUpdateHonorsCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		ctx, cancel := context.WithCancel(t.Context())
		_, err := c.Update(ctx, bucket, client.NewKey("k", ""), func(*client.Result) ([]byte, error) {
			cancel()
			return []byte("late"), nil
		})
		if !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if r := mustGet(t, c, client.NewKey("k", "")); r.Found() {
			t.Fatalf("%+v", r)
		}
	})
}

func TestUpdateIsRefusedWhereItWouldLoseChanges(t *testing.T) {
	withDataTypes(t, 1, func(d dataTypeFixture) {
		d.createBucket("latest", client.ConflictLWW)
		for name, remedy := range map[string]string{"latest": "Set", "sets": "a Collection", "counters": "Counter.Add"} {
			for _, state := range []string{"absent", "present"} {
				// A session forces a read through a coordinator, which does not confirm the policy.
				for _, opts := range [][]client.CallOption{nil, {client.InSession(d.c.NewSession())}} {
					_, err := d.c.Update(d.Context(), name, counterKey, func(*client.Result) ([]byte, error) {
						return nil, client.ErrKeep
					}, opts...)
					if !errors.Is(err, client.ErrInvalidArgument) || !strings.Contains(err.Error(), "use "+remedy) {
						d.Errorf("%s item in %s: got %v, want a refusal that names %s", state, name, err, remedy)
					}
				}
				d.must(d.c.Set(d.Context(), name, counterKey, []byte("1")))
			}
		}
	})
}

// Update usually learns the conflict policy without a request, but never uses that of a dropped bucket.
func TestUpdateUsesCurrentPolicy(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster, ctx := testcluster.New(t, testcluster.Options{Nodes: 1}), t.Context()
		d := dataTypeFixture{T: t, c: cluster.Client()}
		d.createBucket("b", client.ConflictSiblings)
		c := cluster.Client()
		update := func(want error) (numLookups uint64) {
			t.Helper()
			before := c.Stats().Calls["other"].Outcomes["ok"]
			if _, err := c.Update(ctx, "b", counterKey, appendWord("a")); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			return c.Stats().Calls["other"].Outcomes["ok"] - before
		}
		recreate := func(policy client.Conflict) {
			d.must(nil, d.c.DropBucket(ctx, "b"))
			d.createBucket("b", policy)
		}
		update(nil) // opens the stream for client-coordinated reads
		if n := update(nil); n != 0 {
			t.Errorf("Update looked up the bucket %d times", n)
		}
		recreate(client.ConflictLWW)
		if n := update(client.ErrInvalidArgument); n != 1 {
			t.Errorf("Update looked up the recreated bucket %d times", n)
		}
		time.Sleep(time.Minute) // the client learns of the new bucket
		update(client.ErrInvalidArgument)
		recreate(client.ConflictLinearizable)
		update(nil)
	})
}
