package client_test

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

// A value reports its expiration time. After that time reads do not return it, but their context
// still covers it.
func TestTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		key := client.NewKey("session", "")
		w := mustPut(t, c, key, "v", client.TTL(time.Minute))
		if want := w.Dot.HLC.Time().Add(time.Minute); !w.Expires.Equal(want) {
			t.Fatalf("expires at %v, want %v", w.Expires, want)
		}
		if r := mustGet(t, c, key); !r.Found() || !r.Versions[0].Expires.Equal(w.Expires) {
			t.Fatalf("before: %+v", r)
		}
		again := mustPut(t, c, key, "v", client.TTL(time.Hour), client.WithRequestID(w.RequestID))
		if !again.Repeated || !again.Expires.Equal(w.Expires) {
			t.Fatalf("a retry: %+v", again)
		}
		time.Sleep(time.Minute)
		r := mustGet(t, c, key)
		if _, err := r.Value(); !errors.Is(err, client.ErrNotFound) || r.Context.IsZero() {
			t.Fatalf("after: %+v, %v", r, err)
		}
		next := mustPut(t, c, key, "v", client.WithContext(r.Context))
		if next.Versions != 1 || !next.Expires.IsZero() {
			t.Fatalf("write after expiry: %+v", next)
		}
		if r := mustGet(t, c, key); !r.Found() || !r.Versions[0].Expires.IsZero() {
			t.Fatalf("write after expiry: %+v", r)
		}
	})
}

// When one of two siblings expires, the item has a single value and the Resolver is not called.
func TestExpiredSiblingNeedsNoResolver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.BucketResolver(bucket, func(client.Key, []client.Version) ([]byte, error) {
			return nil, errors.New("there is nothing to resolve")
		}))
		key := client.NewKey("k", "")
		mustPut(t, c, key, "stays")
		if w := mustPut(t, c, key, "goes", client.TTL(time.Second)); w.Versions != 2 {
			t.Fatalf("%+v", w)
		}
		if _, err := c.Get(t.Context(), bucket, key); !errors.Is(err, client.ErrSiblings) {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if value, err := mustGet(t, c, key).Value(); err != nil || string(value) != "stays" {
			t.Fatalf("%q, %v", value, err)
		}
	})
}

func TestTTLIsWholeMilliseconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		key := client.NewKey("k", "")
		for d, want := range map[time.Duration]time.Duration{
			1:                            time.Millisecond,
			time.Millisecond:             time.Millisecond,
			time.Millisecond + 1:         2 * time.Millisecond,
			36_500 * 24 * time.Hour:      36_500 * 24 * time.Hour,
			0:                            0,
			-1:                           0,
			-time.Hour:                   0,
			36_500*24*time.Hour + 1:      0,
			time.Duration(math.MinInt64): 0,
			time.Duration(math.MaxInt64): 0,
		} {
			w, err := c.Put(t.Context(), bucket, key, []byte("v"), client.TTL(d))
			if want == 0 {
				if !errors.Is(err, client.ErrInvalidArgument) {
					t.Errorf("%v: %+v, %v", d, w, err)
				}
				continue
			}
			if err != nil || !w.Expires.Equal(w.Dot.HLC.Time().Add(want)) {
				t.Errorf("%v: %+v, %v", d, w, err)
			}
		}
	})
}

// A batch item's own TTL takes precedence over the call's.
func TestBatchItemTTLPrecedence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		items := []client.PutItem{
			{Key: client.NewKey("a", ""), Value: []byte("v"), TTL: time.Hour},
			{Key: client.NewKey("b", ""), Value: []byte("v")},
		}
		checkTTL := func(call string, want [2]time.Duration, opts ...client.CallOption) {
			t.Helper()
			for i, o := range c.BatchPut(t.Context(), bucket, items, opts...) {
				if o.Err != nil {
					t.Fatal(o.Err)
				}
				var expires time.Time
				if want[i] > 0 {
					expires = o.Written.Dot.HLC.Time().Add(want[i])
				}
				if !o.Written.Expires.Equal(expires) {
					t.Errorf("%s, item %d: expires at %v, want %v", call, i, o.Written.Expires, expires)
				}
			}
		}
		checkTTL("no TTL option", [2]time.Duration{time.Hour, 0})
		checkTTL("a minute", [2]time.Duration{time.Hour, time.Minute}, client.TTL(time.Minute))
		checkTTL("none", [2]time.Duration{time.Hour, 0}, client.NoTTL())
		items[0].TTL = -1
		for i, o := range c.BatchPut(t.Context(), bucket, items) {
			if refused := errors.Is(o.Err, client.ErrInvalidArgument); refused != (i == 0) {
				t.Errorf("negative TTL, item %d: %v", i, o.Err)
			}
		}
	})
}

func TestBucketDefaultTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		ctx := t.Context()
		created, _, err := c.CreateBucket(ctx, client.Bucket{Name: "cache", TTL: time.Minute + 1})
		if err != nil || created.TTL != time.Minute+time.Millisecond {
			t.Fatalf("%+v, %v", created, err)
		}
		checkTTL := func(want time.Duration, opts ...client.CallOption) {
			t.Helper()
			w, err := c.Put(ctx, "cache", client.NewKey("k", ""), []byte("v"), opts...)
			if err != nil {
				t.Fatal(err)
			}
			if want == 0 && !w.Expires.IsZero() || want != 0 && !w.Expires.Equal(w.Dot.HLC.Time().Add(want)) {
				t.Errorf("written at %v, expires at %v, want %v", w.Dot.HLC.Time(), w.Expires, want)
			}
		}
		checkTTL(created.TTL)
		checkTTL(time.Second, client.TTL(time.Second))
		checkTTL(0, client.NoTTL())
		for _, step := range []struct {
			change client.BucketChange
			want   time.Duration
		}{
			{client.BucketChange{TTL: time.Hour}, time.Hour},
			{client.BucketChange{W: client.One}, time.Hour},
			{client.BucketChange{NoTTL: true}, 0},
		} {
			b, err := c.AlterBucket(ctx, "cache", step.change)
			if err != nil || b.TTL != step.want {
				t.Errorf("%+v: %+v, %v", step.change, b, err)
			}
			checkTTL(step.want)
		}
	})
}

// Touch sets a new TTL. For a missing item it returns an error whose Op is "touch".
func TestTouch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		key := client.NewKey("session", "")
		_, err := c.Touch(t.Context(), bucket, key, time.Hour)
		if e, ok := errors.AsType[*client.Error](err); !errors.Is(err, client.ErrNotFound) || !ok || e.Op != "touch" {
			t.Errorf("Touch of a missing item: %v", err)
		}
		mustPut(t, c, key, "v", client.TTL(time.Minute))
		if _, err := c.Touch(t.Context(), bucket, key, time.Hour); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if v, err := mustGet(t, c, key).Value(); err != nil || string(v) != "v" {
			t.Errorf("after the original TTL: %q, %v", v, err)
		}
	})
}
