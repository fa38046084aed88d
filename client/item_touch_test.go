package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// ttlItem is an item in a bucket of one conflict policy. Its methods fail the test on any error.
type ttlItem struct {
	t       *testing.T
	cluster *memcluster.Cluster
	c       *client.Client
	bucket  string
	key     client.Key
}

// forEachConflictPolicy runs f on three nodes for an item of each conflict policy.
func forEachConflictPolicy(t *testing.T, f func(ttlItem)) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		for _, conflict := range []client.Conflict{client.ConflictSiblings, client.ConflictLWW, client.ConflictLinearizable} {
			name := fmt.Sprint(conflict)
			if _, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: name, Conflict: conflict}); err != nil {
				t.Fatal(err)
			}
			t.Log("policy", name)
			f(ttlItem{t, cluster, c, name, client.NewKey("k", "")})
		}
	})
}

func (i ttlItem) set(value string, opts ...client.CallOption) *client.Written {
	i.t.Helper()
	w, err := i.c.Set(i.t.Context(), i.bucket, i.key, []byte(value), opts...)
	if err != nil {
		i.t.Fatal(err)
	}
	return w
}

func (i ttlItem) delete() {
	i.t.Helper()
	if _, err := i.c.Delete(i.t.Context(), i.bucket, i.key); err != nil {
		i.t.Error(err)
	}
}

func (i ttlItem) touch(ttl time.Duration) (*client.Updated, error) {
	return i.c.Touch(i.t.Context(), i.bucket, i.key, ttl)
}

// checkValue checks the item's only value and its expiration time. An empty value means that the item
// must be absent.
func (i ttlItem) checkValue(value string, expires time.Time) {
	i.t.Helper()
	r, err := i.c.Get(i.t.Context(), i.bucket, i.key)
	switch {
	case err != nil:
		i.t.Fatal(err)
	case value == "" && !r.Found():
	case len(r.Versions) != 1 || string(r.Versions[0].Value) != value || !r.Versions[0].Expires.Equal(expires):
		i.t.Errorf("got %+v, want %q until %v", r.Versions, value, expires)
	}
}

// beforeNextWrite runs f after a Touch has read the item, and before a node sees its write.
func (i ttlItem) beforeNextWrite(f func()) {
	i.cluster.Intercept(func(_ context.Context, method string, _ any) error {
		if strings.HasSuffix(method, "Touch") {
			i.cluster.Intercept(nil)
			f()
		}
		return nil
	})
}

func TestTouchRaces(t *testing.T) {
	forEachConflictPolicy(t, func(i ttlItem) {
		i.set("old")
		i.beforeNextWrite(i.delete)
		if _, err := i.touch(time.Hour); !errors.Is(err, client.ErrNotFound) {
			i.t.Errorf("touch against a delete: %v", err)
		}
		i.checkValue("", time.Time{})

		i.set("old")
		i.beforeNextWrite(func() { i.set("new") })
		u, err := i.touch(time.Hour)
		if err != nil || string(u.Value) != "new" {
			i.t.Fatalf("touch against a set: %+v, %v", u, err)
		}
		i.checkValue("new", u.Written.Expires)

		i.beforeNextWrite(func() { _, _ = i.touch(time.Minute) })
		if u, err = i.touch(2 * time.Hour); err != nil || time.Until(u.Written.Expires) < time.Hour {
			i.t.Fatalf("touch against a touch: %+v, %v", u, err)
		}
		i.checkValue("new", u.Written.Expires)
	})
}

// A node refuses a delayed touch of a value that has received another TTL. The call is still running, so it must
// touch that value.
func TestSlowTouchRacesWithASet(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		r := newRelay(t)
		c, k := r.open(t, r.ClientAddr(0)), client.NewKey("k", "")
		mustPut(t, c, k, "old")
		var other sync.WaitGroup
		defer other.Wait()
		other.Go(func() {
			time.Sleep(800 * time.Millisecond)
			if _, err := c.Set(t.Context(), bucket, k, []byte("new")); err != nil {
				t.Error(err)
			}
		})
		var delay sync.Once
		slow, err := client.Open(t.Context(), []string{r.ClientAddr(0)}, client.DialWith(r.dial),
			client.RandomFrom(readerFunc(func(b []byte) (int, error) {
				delay.Do(func() { time.Sleep(time.Second) }) // the process pauses after it has dated the ID
				return rand.Read(b)
			})))
		if err != nil {
			t.Fatal(err)
		}
		defer slow.Close()
		u, err := slow.Touch(t.Context(), bucket, k, time.Hour)
		if err != nil || string(u.Value) != "new" {
			t.Errorf("got %+v, %v; want a touch of the new value", u, err)
		}
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// If a Touch's reply is lost and the new TTL expires before the retry, Touch must return
// ErrOutcomeUnknown instead of ErrNotFound.
func TestTouchWithLostReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		i := ttlItem{t, cluster, openClient(t, cluster), bucket, client.NewKey("k", "")}
		i.set("v")
		cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
			if !strings.HasSuffix(method, "Touch") {
				return nil
			}
			cluster.InterceptReplies(nil)
			time.Sleep(20 * time.Millisecond)
			return status.Error(codes.Unavailable, "connection reset")
		})
		if _, err := i.touch(10 * time.Millisecond); !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("got %v, want ErrOutcomeUnknown", err)
		}
	})
}

// A key that is overwritten before every attempt is still touched.
func TestTouchOfAHotKey(t *testing.T) {
	forEachConflictPolicy(t, func(i ttlItem) {
		i.set("v")
		i.cluster.Intercept(func(_ context.Context, _ string, m any) error {
			if _, ok := m.(*pb.TouchRequest); ok {
				i.set("v")
			}
			return nil
		})
		defer i.cluster.Intercept(nil)
		u, err := i.touch(time.Hour)
		if err != nil || u.Written.Expires.IsZero() || !u.Context.IsZero() {
			i.t.Fatalf("got %+v, %v; want an expiration time, and no context for a value that was not read", u, err)
		}
		i.checkValue("v", u.Written.Expires)
	})
}

func TestTouchShortensAndPersists(t *testing.T) {
	forEachConflictPolicy(t, func(i ttlItem) {
		i.set("7", client.TTL(time.Second))
		if u, err := i.c.Persist(i.t.Context(), i.bucket, i.key); err != nil || string(u.Value) != "7" {
			i.t.Fatal(u, err)
		}
		time.Sleep(2 * time.Second)
		i.checkValue("7", time.Time{})
		if u, err := i.touch(time.Second); err != nil || string(u.Value) != "7" {
			i.t.Fatal(u, err)
		}
		time.Sleep(2 * time.Second)
		if _, err := i.touch(time.Hour); !errors.Is(err, client.ErrNotFound) {
			i.t.Errorf("touch of an expired value: %v", err)
		}
	})
}

func TestTouchOfSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := openClient(t, startCluster(t, 1)), client.NewKey("k", "")
		mustPut(t, c, key, "v", client.TTL(time.Second))
		mustPut(t, c, key, "v", client.TTL(time.Second))
		if _, err := c.Touch(t.Context(), bucket, key, time.Hour); !errors.Is(err, client.ErrSiblings) {
			t.Errorf("without a resolver: %v", err)
		}
		if _, err := c.Touch(t.Context(), bucket, key, time.Hour, client.WithResolver(client.SameValue)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if r := mustGet(t, c, key); len(r.Versions) != 2 {
			t.Errorf("got %+v, want both siblings", r.Versions)
		}
	})
}

func TestKeepTTL(t *testing.T) {
	forEachConflictPolicy(t, func(i ttlItem) {
		created := i.set("a", client.KeepTTL(), client.TTL(2*time.Second))
		if got := created.Expires.Sub(created.Dot.HLC.Time()); got != 2*time.Second {
			i.t.Fatalf("a new item lives for %v", got)
		}
		time.Sleep(time.Second)
		i.set("b", client.TTL(time.Hour), client.KeepTTL())
		i.checkValue("b", created.Expires)
		seen := i.set("b", client.KeepTTL()).Context
		batch := []client.PutItem{{Key: i.key, Value: []byte("c"), TTL: time.Hour, Context: seen}}
		if err := i.c.BatchPut(i.t.Context(), i.bucket, batch, client.KeepTTL())[0].Err; err != nil {
			i.t.Fatal(err)
		}
		i.checkValue("c", created.Expires)

		time.Sleep(2 * time.Second)
		i.set("d", client.KeepTTL())
		i.checkValue("d", time.Time{})
		i.set("e", client.KeepTTL(), client.TTL(time.Hour))
		i.checkValue("e", time.Time{})
	})
}

// Add with KeepTTL implements a fixed-window rate limiter: later increments do not extend the TTL
// that the first one set.
func TestKeepTTLCountsInAFixedWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 3))
		limits, key := client.Bucket{Name: "limits", Conflict: client.ConflictLinearizable}, client.NewKey("k", "")
		if _, _, err := c.CreateBucket(t.Context(), limits); err != nil {
			t.Fatal(err)
		}
		for n, want := range []int64{1, 2, 3, 1, 2} {
			added, err := c.Add(t.Context(), "limits", key, 1, client.TTL(time.Second), client.KeepTTL())
			if err != nil || added.Number != want {
				t.Fatalf("request %d: %+v, %v, want %d", n, added, err, want)
			}
			time.Sleep(400 * time.Millisecond)
		}
	})
}

// Watchers receive an event for a Touch, and a restore to a time after the original TTL still
// contains the value.
func TestTouchIsArchived(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c, key := openArchivingClient(t, configure), client.NewKey("k", "")
		mustPut(t, c, key, "v", client.TTL(3*time.Minute))
		time.Sleep(2 * time.Minute) // until the first full backup
		changes := startWatch(t, c, client.WatchOptions{})
		u, err := c.Touch(t.Context(), bucket, key, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(61 * time.Second)
		at := time.Now().Truncate(time.Second)
		mustPut(t, c, client.NewKey("later", ""), "v")

		var events []client.Event
		for len(events) == 0 {
			events = changes.nextChanges().Events
		}
		e := events[0]
		if e.Touched == 0 || e.Last() != u.Written.Dot || !e.Versions[0].Expires.Equal(u.Written.Expires) {
			t.Errorf("the first event is %+v, want the touch %+v", e, u.Written)
		}

		time.Sleep(20 * time.Second)
		restore := client.RestoreRequest{Bucket: bucket, At: at, To: "copy", Apply: true}
		if _, err := c.RestoreBucket(t.Context(), restore); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		if r, err := c.Get(t.Context(), "copy", key); err != nil || !r.Found() {
			t.Errorf("the restored item: %+v, %v", r, err)
		}
	})
}
