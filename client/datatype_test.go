package client_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// dataTypeFixture is a cluster with a counter bucket and a merge bucket.
type dataTypeFixture struct {
	*testing.T
	cluster *memcluster.Cluster
	c       *client.Client
	counter client.Counter
}

var counterKey = client.NewKey("visits", "")

func withDataTypes(t *testing.T, nodes int, test func(d dataTypeFixture)) {
	synctest.Test(t, func(t *testing.T) {
		d := dataTypeFixture{T: t, cluster: memcluster.Start(t, nodes)}
		var err error
		d.c, err = client.Open(t.Context(), d.cluster.Addrs(), client.DialWith(d.cluster.Dial))
		d.must(nil, err)
		defer d.c.Close()
		d.createBucket("counters", client.ConflictCounter)
		d.createBucket("sets", client.ConflictMerge)
		d.counter = d.c.Counter("counters", counterKey)
		test(d)
	})
}

func (d dataTypeFixture) createBucket(name string, policy client.Conflict) {
	_, _, err := d.c.CreateBucket(d.Context(), client.Bucket{Name: name, Conflict: policy})
	d.must(nil, err)
}

func (d dataTypeFixture) must(_ any, err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

// add increments the counter, and checks that the error matches want.
func (d dataTypeFixture) add(delta int64, want error, opts ...client.CallOption) {
	d.Helper()
	_, err := d.counter.Add(d.Context(), delta, opts...)
	if !errors.Is(err, want) || errors.Is(err, client.ErrOutcomeUnknown) != (want == client.ErrOutcomeUnknown) {
		d.Errorf("adding %d returned %v, want %v", delta, err, want)
	}
}

func (d dataTypeFixture) requireCounter(want int64) {
	d.Helper()
	if got, err := d.counter.Value(d.Context()); err != nil || got != want {
		d.Fatalf("the counter is %d (%v), want %d", got, err, want)
	}
}

func (d dataTypeFixture) withNewRequestID() client.CallOption {
	id, err := d.c.NewRequestID()
	d.must(nil, err)
	return client.WithRequestID(id)
}

func interceptIncrement(delay time.Duration, err error) memcluster.Intercept {
	return func(_ context.Context, method string, _ any) error {
		if method != "Increment" {
			return nil
		}
		time.Sleep(delay)
		return err
	}
}

func TestCounterDeduplicatesRetries(t *testing.T) {
	withDataTypes(t, 3, func(d dataTypeFixture) {
		d.requireCounter(0)
		id := d.withNewRequestID()
		d.add(1, nil, id)
		d.add(1, nil, id)

		d.cluster.InterceptReplies(interceptIncrement(0, status.Error(codes.Unavailable, "reply lost")))
		d.add(10, client.ErrOutcomeUnknown) // every node applies it
		d.cluster.InterceptReplies(nil)
		d.cluster.Intercept(interceptIncrement(0,
			memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "starting")))
		d.add(100, client.ErrUnavailable)
		d.cluster.Intercept(nil)
		d.add(1000, nil)
		d.requireCounter(1011)

		// The writer's running total must not restore counts removed by a delete, put or drop.
		id = d.withNewRequestID()
		d.must(d.c.Delete(d.Context(), "counters", counterKey, id))
		if got, err := d.c.Get(d.Context(), "counters", counterKey); err != nil || got.Found() {
			d.Errorf("the deleted counter reads as %v, %v", got, err)
		}
		d.add(-2, nil)
		d.must(d.c.Delete(d.Context(), "counters", counterKey, id))
		d.requireCounter(-2)
		d.must(d.c.Set(d.Context(), "counters", counterKey, []byte("40\n")))
		d.add(2, nil)
		d.requireCounter(42)
		d.must(nil, d.c.DropBucket(d.Context(), "counters"))
		d.createBucket("counters", client.ConflictCounter)
		time.Sleep(time.Second) // fake time, for all nodes to learn of the new bucket
		d.add(3, nil)
		d.requireCounter(3)
	})
}

func TestCounterCoalescesIncrements(t *testing.T) {
	withDataTypes(t, 1, func(d dataTypeFixture) {
		d.cluster.Intercept(interceptIncrement(50*time.Millisecond, nil))
		var calls sync.WaitGroup
		calls.Go(func() { d.add(1000, nil) })
		synctest.Wait()
		for range 100 {
			calls.Go(func() { d.add(1, nil) })
		}
		d.add(5000, context.DeadlineExceeded, client.Timeout(time.Millisecond)) // expires in the queue
		calls.Wait()
		d.requireCounter(1100)
		if n := d.cluster.Nodes[0].Calls("Increment"); n != 2 {
			d.Errorf("the client sent %d requests, want 2", n)
		}

		for range 3 {
			calls.Go(func() { d.add(math.MaxInt64, nil) })
		}
		calls.Wait()
		if _, err := d.counter.Value(d.Context()); !errors.Is(err, strconv.ErrRange) {
			d.Errorf("reading a value above 64 bits returned %v", err)
		}
		for range 3 {
			d.add(-math.MaxInt64, nil)
		}
		time.Sleep(causal.CounterWriterLifetime)
		d.add(1, nil)
		d.requireCounter(1101)

		// A request that hangs ends when its last caller leaves, not at that caller's deadline.
		d.cluster.Intercept(func(ctx context.Context, _ string, _ any) error { <-ctx.Done(); return ctx.Err() })
		ctx, cancel := context.WithTimeout(d.Context(), time.Hour)
		time.AfterFunc(time.Second, cancel)
		if _, err := d.counter.Add(ctx, 1); !errors.Is(err, client.ErrOutcomeUnknown) {
			d.Errorf("a canceled call returned %v", err)
		}
		d.cluster.Intercept(nil)
		d.add(1, nil)
		d.must(nil, d.c.Close())
		d.add(1, client.ErrClosed)
	})
}

func TestDataTypesRejectMisuse(t *testing.T) {
	withDataTypes(t, 1, func(d dataTypeFixture) {
		ctx, one := d.Context(), []byte("1")
		rejected := func(_ any, err error) {
			d.Helper()
			if !errors.Is(err, client.ErrInvalidArgument) {
				d.Errorf("got %v, want an invalid argument", err)
			}
		}
		rejected(d.c.Update(ctx, "counters", counterKey, func(*client.Result) ([]byte, error) { return one, nil }))
		d.add(7, nil)
		rejected(d.c.Set(ctx, "counters", counterKey, []byte("one")))
		rejected(d.c.Set(ctx, "counters", counterKey, one, client.TTL(time.Hour)))
		rejected(d.c.Touch(ctx, "counters", counterKey, time.Hour))
		rejected(d.c.AlterBucket(ctx, "counters", client.BucketChange{TTL: time.Hour}))
		rejected(d.c.Counter("default", counterKey).Add(ctx, 1))
		rejected(d.counter.Add(ctx, 1, client.WithRequestID(client.RequestID{})))
		rejected(d.c.Collection("default", "team").Add(ctx, "ann"))
		rejected(d.c.Collection("", "team").Add(ctx, "ann"))
		d.requireCounter(7)
	})
}

func TestCollection(t *testing.T) {
	withDataTypes(t, 1, func(d dataTypeFixture) {
		ctx, team := d.Context(), d.c.Collection("sets", "team")
		for i := range 150 { // more than the sibling limit
			d.must(team.Put(ctx, "ann", fmt.Append(nil, i)))
			d.must(team.Add(ctx, "bob"))
			d.must(team.Remove(ctx, "bob"))
			time.Sleep(time.Millisecond)
		}
		// Two puts with the same context are concurrent, and reads return only the newer one. The
		// Touch below must expire both.
		first, err := team.Add(ctx, "cy")
		d.must(nil, err)
		d.must(team.Put(ctx, "cy", []byte("old"), client.WithContext(first.Context)))
		d.must(team.Put(ctx, "cy", []byte("new"), client.WithContext(first.Context)))
		var got []string
		for f, err := range team.Fields(ctx) {
			d.must(nil, err)
			got = append(got, f.Name+"="+string(f.Value))
		}
		if want := []string{"ann=149", "cy=new"}; !slices.Equal(got, want) {
			d.Errorf("the map has %q, want %q", got, want)
		}
		d.must(d.c.Touch(ctx, "sets", client.NewKey("team", "cy"), time.Second))
		time.Sleep(2 * time.Second)
		if found, err := team.Has(ctx, "cy"); found || err != nil {
			d.Errorf("Has returned %t, %v for an expired element", found, err)
		}
	})
}

// TestCounterSustainsOneShotIncrements sends 20 increments per second with default settings, each
// as a new writer. The total is three times MaxCounterWriters, so they succeed only if the cluster
// runs watermark rounds early and folds finished writers into the counter's sum.
func TestCounterSustainsOneShotIncrements(t *testing.T) {
	long.Test(t)
	withDataTypes(t, 3, func(d dataTypeFixture) {
		// The second owner coordinates, whereas the first leads the watermark rounds.
		at, err := d.c.Locate(d.Context(), "counters", counterKey.Partition)
		d.must(nil, err)
		conn, err := grpc.NewClient("passthrough:///"+at.Preference[1].Name+":7400",
			grpc.WithContextDialer(d.cluster.DialDirect), grpc.WithTransportCredentials(insecure.NewCredentials()))
		d.must(nil, err)
		defer conn.Close()
		pinned := client.Through(conn).Counter("counters", counterKey)
		const total = 3 * causal.MaxCounterWriters
		for range total {
			d.must(pinned.Add(d.Context(), 1, d.withNewRequestID()))
			time.Sleep(time.Second / 20)
		}
		d.requireCounter(total)
		for range causal.MaxCounterWriters {
			if _, err := d.counter.Add(d.Context(), 1,
				d.withNewRequestID()); errors.Is(err, client.ErrTooManySiblings) {
				return
			}
		}
		d.Error("a burst of writers was not rejected")
	})
}
