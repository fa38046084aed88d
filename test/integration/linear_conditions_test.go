package integration

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// longCallTimeout gives calls the time that they need on a busy machine.
var longCallTimeout = client.DefaultCallTimeout(testcluster.DefaultTimeout)

// A conditional write applies if its condition holds. Otherwise its error reports the current
// value.
func TestConditionalWrites(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		cl, ctx := c.Client(longCallTimeout), t.Context()
		if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "accounts", Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		ann := client.NewKey("ann", "")
		put := func(value string, opts ...client.CallOption) error {
			_, err := cl.Put(ctx, "accounts", ann, []byte(value), opts...)
			return err
		}
		first, err := cl.Set(ctx, "accounts", ann, []byte("free"), client.IfAbsent())
		if err != nil {
			t.Fatal(err)
		}
		seen, err := cl.Get(ctx, "accounts", ann)
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			name    string
			err     error
			present string // the value reported with a rejection; empty for none
			refused bool
		}{
			{"IfAbsent on an existing item", put("x", client.IfAbsent()), "free", true},
			{"another value", put("x", client.IfValue([]byte("fre"))), "free", true},
			{"the value", put("pro", client.IfValue([]byte("free"))), "", false},
			{"an old version", put("x", client.IfVersion(first.Dot)), "pro", true},
			{"an old context", put("x", client.WithContext(seen.Context)), "", true},
			{"present", put("gold", client.IfPresent()), "", false},
			{"no number", func() error { _, err := cl.Add(ctx, "accounts", ann, 1); return err }(), "gold", true},
			{"no condition", put("tin"), "", false},
			{"delete another value", func() error { _, err := cl.Delete(ctx, "accounts", ann, client.IfValue(nil)); return err }(), "tin", true},
			{"delete", func() error { _, err := cl.Delete(ctx, "accounts", ann); return err }(), "", false},
			{"IfPresent on a deleted item", put("x", client.IfPresent()), "", true},
			{"absent after a delete", put("", client.IfAbsent()), "", false},
			{"an empty value", put("full", client.IfValue(nil)), "", false},
			{"a lease", put("mine", client.WithFence(7)), "", false},
			{"an older lease", put("x", client.WithFence(6)), "mine", true},
		} {
			e, _ := errors.AsType[*client.Error](step.err)
			switch {
			case !step.refused && step.err != nil, step.refused && !errors.Is(step.err, client.ErrPrecondition):
				t.Errorf("%s: %v", step.name, step.err)
			case !step.refused:
			case step.present == "" && e.Present != nil, step.present != "" && (e.Present == nil || string(e.Present.Value) != step.present):
				t.Errorf("%s: the error reports the current value %v, want %q", step.name, e.Present, step.present)
			}
		}
		id, err := cl.NewRequestID()
		must(t, err)
		for attempt := range 3 {
			if err := put("x", client.WithFence(6), client.WithRequestID(id)); !errors.Is(err, client.ErrStaleToken) {
				t.Errorf("attempt %d of a write with a stale fencing token: %v", attempt, err)
			}
		}
		calls := 0
		_, err = cl.Update(ctx, "accounts", ann, func(*client.Result) ([]byte, error) { calls++; return []byte("x"), nil }, client.WithFence(6))
		if !errors.Is(err, client.ErrStaleToken) || calls != 1 {
			t.Errorf("an update with an old token ends after %d calls: %v", calls, err)
		}
		if _, err := cl.Put(ctx, "default", ann, nil, client.IfAbsent()); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("conditional write in a non-linearizable bucket: %v", err)
		}
		if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "quick", Conflict: client.ConflictLinearizable, W: client.One}); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("linearizable bucket with W=one: %v", err)
		}
	})
}

// Concurrent callers increment one item with Add and another with Update, through all nodes. No
// update is lost, and a query returns both totals.
func TestConcurrentLinearizableUpdates(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		cl, ctx := c.Client(longCallTimeout), t.Context()
		if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "counts", Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		const callers, each = 4, 20
		var adding sync.WaitGroup
		answers := make(chan *client.Added, callers*each)
		for range callers {
			adding.Go(func() {
				for range each {
					added, err := cl.Add(ctx, "counts", client.NewKey("n", "sum"), 1)
					if err != nil {
						t.Error(err)
						return
					}
					answers <- added
					if err := incrementWithUpdate(ctx, cl, client.NewKey("n", "updated")); err != nil {
						t.Error(err)
					}
				}
			})
		}
		adding.Wait()
		close(answers)
		seenSums := make(map[int64]bool)
		for added := range answers {
			// On a busy machine the client retries. If others have written since the first attempt, the
			// retry returns no sum.
			if added.Repeated && added.Dot == (client.Dot{}) && added.Number == 0 {
				continue
			}
			if added.Number < 1 || added.Number > callers*each || seenSums[added.Number] {
				t.Errorf("Add returned the out-of-range or duplicate sum %d: %+v", added.Number, added.Written)
			}
			seenSums[added.Number] = true
		}
		if !seenSums[callers*each] { // no write follows the last increment
			t.Errorf("no Add returned the final sum %d", callers*each)
		}
		seen := 0
		for page, err := range cl.Query(ctx, "counts", []byte("n"), client.Range{}) {
			if err != nil {
				t.Fatal(err)
			}
			for _, item := range page.Items {
				seen++
				if value, err := item.Value(); err != nil || string(value) != strconv.Itoa(callers*each) {
					t.Errorf("%s is %s, %v", item.Key, value, err)
				}
			}
		}
		if seen != 2 {
			t.Errorf("a query finds %d items", seen)
		}
	})
}

// incrementWithUpdate increments an item with a read-modify-write.
func incrementWithUpdate(ctx context.Context, cl *client.Client, key client.Key) error {
	_, err := cl.Update(ctx, "counts", key, func(current *client.Result) ([]byte, error) {
		value, err := current.Value()
		if errors.Is(err, client.ErrNotFound) {
			value, err = []byte("0"), nil
		}
		if err != nil {
			return nil, err
		}
		n, err := strconv.Atoi(string(value))
		return strconv.AppendInt(nil, int64(n)+1, 10), err
	})
	return err
}

// An Update of an absent item retries instead of overwriting a concurrent first write.
func TestUpdateOfAbsentItem(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		cl, ctx := c.Client(longCallTimeout), t.Context()
		if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "counts", Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		c.waitClientCoordinatedRead(cl, "counts", client.NewKey("k", ""))
		for i := range 10 {
			key, calls := client.NewKey("n", strconv.Itoa(i)), 0
			_, err := cl.Update(ctx, "counts", key, func(current *client.Result) ([]byte, error) {
				if calls++; calls == 1 {
					_, err := cl.Put(ctx, "counts", key, []byte("theirs"))
					return []byte("mine"), err
				}
				value, err := current.Value()
				return append(value, " and mine"...), err
			})
			if err != nil {
				t.Fatal(err)
			}
			if got, err := cl.Get(ctx, "counts", key); err != nil || string(got.Versions[0].Value) != "theirs and mine" || calls != 2 {
				t.Errorf("after %d calls the item is %v, %v", calls, got, err)
			}
		}
	})
}

// waitClientCoordinatedRead reads an item until the client uses a client-coordinated read.
func (c *cluster) waitClientCoordinatedRead(cl *client.Client, bucket string, key client.Key) {
	c.t.Helper()
	c.Eventually("the client coordinates a read", func() bool {
		_, err := cl.Get(c.t.Context(), bucket, key)
		must(c.t, err)
		return cl.Stats().Compared > 0
	})
}

// A linearizable bucket always rejects unsupported consistency levels, even when the client could
// coordinate the read.
func TestLinearizableBucketRejectsUnsupportedLevels(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		cl, ctx, key := c.Client(), t.Context(), client.NewKey("k", "")
		if _, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "line", Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		if _, err := cl.Put(ctx, "line", key, nil); err != nil {
			t.Fatal(err)
		}
		c.waitClientCoordinatedRead(cl, "line", key)
		for range 10 {
			if _, err := cl.Get(ctx, "line", key, client.R(client.All)); !errors.Is(err, client.ErrInvalidArgument) {
				t.Errorf("a read of all replicas: %v", err)
			}
		}
	})
}

// In a linearizable bucket, a read that finds a value expired must store a tombstone, even with
// N=1. Otherwise a node with a slower clock could return the value later.
func TestLinearizableExpiryWithOneReplica(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		cl, ctx := c.Client(longCallTimeout), t.Context()
		bucket, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "brief", Conflict: client.ConflictLinearizable, N: 1})
		if err != nil {
			t.Fatal(err)
		}
		c.waitClientCoordinatedRead(cl, "brief", client.NewKey("k", ""))
		for i := range 10 {
			k := strconv.Itoa(i)
			written, err := cl.Put(ctx, "brief", client.NewKey(k, ""), []byte("x"), client.TTL(time.Millisecond))
			if err != nil {
				t.Fatal(err)
			}
			c.Eventually("it has expired", func() bool { return time.Now().After(written.Expires) })
			if got, err := cl.Get(ctx, "brief", client.NewKey(k, "")); err != nil || got.Found() {
				t.Fatalf("%v, %v", got, err)
			}
			owners, _ := c.Owners("brief", []byte(k))
			at := storage.Key{Bucket: bucket.ID, Token: uint64(ring.TokenOf(bucket.ID, []byte(k))), Partition: []byte(k)}
			a, _, err := hooks(c.Node(owners[0])).StartVote(ctx,
				storage.VoteRequest{Key: at, Group: 1, Message: register.Message[causal.State]{Kind: register.Query}})
			if err != nil || !a.Value.Versions[0].Tombstone {
				t.Errorf("%s still has %+v, %v", k, a.Value, err)
			}
		}
	})
}
