package client_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/memcluster"
)

func TestInvalidOpenOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		for _, test := range []struct {
			option client.Option
			want   string
		}{
			{client.DefaultCallTimeout(0), "DefaultCallTimeout(0s)"},
			{client.DefaultCallTimeout(-time.Second), "DefaultCallTimeout(-1s)"},
			{client.RefreshEvery(0), "RefreshEvery(0s)"},
			{client.RefreshEvery(-1), "RefreshEvery(-1ns)"},
			{nil, "option 2 of 2 is nil"},
		} {
			c, err := client.Open(t.Context(), cluster.Addrs(), client.DialWith(cluster.Dial), test.option)
			if c != nil || !errors.Is(err, client.ErrInvalidArgument) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("want %q: %v", test.want, err)
			}
		}
		if n := cluster.Nodes[0].Calls("Ring"); n != 0 {
			t.Errorf("%d requests were sent", n)
		}
	})
}

// countedMethods lists the RPCs that are counted to detect whether a call was sent.
var countedMethods = []string{"Get", "Put", "Delete", "BatchGet", "BatchPut", "Query", "Scan", "Status", "ListBuckets"}

func totalRequests(cluster *memcluster.Cluster) (n int) {
	for _, method := range countedMethods {
		for _, calls := range callCounts(cluster.Nodes, method) {
			n += calls
		}
	}
	return n
}

// A call with an invalid option fails before anything is sent, with an error that names the option.
func TestInvalidCallOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c, ctx, key := openClient(t, cluster), t.Context(), client.NewKey("k", "")
		read := map[string]func(...client.CallOption) error{
			"get": func(o ...client.CallOption) error { _, err := c.Get(ctx, bucket, key, o...); return err },
			"batch get": func(o ...client.CallOption) error {
				return c.BatchGet(ctx, bucket, []client.Key{key},
					o...)[0].Err
			},
			"query": func(o ...client.CallOption) error {
				return firstError(c.Query(ctx, bucket, key.Partition, client.Range{}, o...))
			},
			"scan": func(o ...client.CallOption) error {
				return firstError(
					c.Scan(ctx, bucket, client.ScanOptions{}, o...),
				)
			},
		}
		put := map[string]func(...client.CallOption) error{
			"put": func(o ...client.CallOption) error { _, err := c.Put(ctx, bucket, key, nil, o...); return err },
			"set": func(o ...client.CallOption) error { _, err := c.Set(ctx, bucket, key, nil, o...); return err },
			"batch put": func(o ...client.CallOption) error {
				return c.BatchPut(ctx, bucket, []client.PutItem{{Key: key}}, o...)[0].Err
			},
		}
		remove := map[string]func(...client.CallOption) error{
			"delete": func(o ...client.CallOption) error { _, err := c.Delete(ctx, bucket, key, o...); return err },
		}
		other := map[string]func(...client.CallOption) error{
			"status":       func(o ...client.CallOption) error { _, err := c.Status(ctx, o...); return err },
			"list buckets": func(o ...client.CallOption) error { _, err := c.ListBuckets(ctx, o...); return err },
		}
		damaged := client.RequestID{1, 2, 3}
		for _, test := range []struct {
			option client.CallOption
			kind   error
			want   string
			calls  []map[string]func(...client.CallOption) error
		}{
			{client.R(client.Replicas(0)), client.ErrInvalidConsistency, "invalid consistency level (R = invalid)",
				sliceOf(read)},
			{client.Consistency(16), client.ErrInvalidConsistency, "invalid consistency level (R = 16)", sliceOf(read)},
			{client.W(client.Replicas(-1)), client.ErrInvalidConsistency, "invalid consistency level (W = invalid)",
				sliceOf(put, remove)},
			{client.Consistency(16), client.ErrInvalidConsistency, "invalid consistency level (W = 16)",
				sliceOf(put, remove)},
			{client.TTL(0), client.ErrInvalidArgument, "invalid TTL of 0 ms", sliceOf(put)},
			{client.TTL(-time.Second), client.ErrInvalidArgument, "invalid TTL of -1000 ms", sliceOf(put)},
			{nil, client.ErrInvalidArgument, "call option 1 of 1 is nil", sliceOf(read, put, remove, other)},
		} {
			for _, calls := range test.calls {
				for op, call := range calls {
					checkRejectedLocally(t, call(test.option), op, test.kind, test.want)
				}
			}
		}
		want := "WithRequestID: " + damaged.String()
		checkRejectedLocally(t, put["put"](client.WithRequestID(damaged)), "put", client.ErrInvalidArgument, want)
		checkRejectedLocally(t, remove["delete"](client.WithRequestID(damaged)),
			"delete", client.ErrInvalidArgument, want)
		outcomes := c.BatchPut(ctx, bucket, []client.PutItem{{Key: key, RequestID: damaged}})
		checkRejectedLocally(t, outcomes[0].Err, "batch put", client.ErrInvalidArgument, want)
		if n := totalRequests(cluster); n != 0 {
			t.Errorf("%d requests were sent", n)
		}
	})
}

func sliceOf[T any](all ...T) []T { return all }

func checkRejectedLocally(t *testing.T, err error, op string, kind error, want string) {
	t.Helper()
	var e *client.Error
	if !errors.As(err, &e) || !errors.Is(err, kind) || !errors.Is(err, client.ErrInvalidArgument) ||
		e.Op != op || e.Tries != 0 ||
		!strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want %q", op, err, want)
	}
}

func firstError[T any](pages func(func(T, error) bool)) error {
	for _, err := range pages {
		return err
	}
	return nil
}

// Unusual option values that applications may rely on must keep working.
func TestUnusualOptionValuesAreAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		key := client.NewKey("k", "")
		for _, opts := range [][]client.Option{
			{client.MaxTries(0)}, {client.MaxTries(-1)}, {client.HedgeShare(-1)}, {client.HedgeShare(2)},
			{client.InDatacenter("nowhere")},
			{client.BucketResolver(bucket, nil)}, {client.BucketResolver("", client.SameValue)},
			{client.Trace(client.Tracer{})},
		} {
			c := openClient(t, cluster, opts...)
			w, err := c.Set(t.Context(), bucket, key, []byte("v"), client.Timeout(0), client.WithResolver(nil))
			if err != nil {
				t.Fatal(err)
			}
			_, err = c.Get(t.Context(), bucket, key, client.W(0), client.Timeout(-1), client.Sloppy(), client.Strict())
			if err != nil {
				t.Error(err)
			}
			_, err = c.Delete(t.Context(), bucket, key, client.WithContext(w.Context), client.WithDurability(9))
			if err != nil {
				t.Error(err)
			}
			if _, err = c.Status(t.Context(), client.Consistency(0),
				client.WithRequestID(client.RequestID{})); err != nil {
				t.Error(err)
			}
		}
		// The TTL option applies only to items without their own TTL.
		c := openClient(t, cluster)
		outcomes := c.BatchPut(t.Context(), bucket,
			[]client.PutItem{{Key: key, TTL: time.Hour}, {Key: key}}, client.TTL(0))
		if outcomes[0].Err != nil || !errors.Is(outcomes[1].Err, client.ErrInvalidArgument) {
			t.Errorf("%v, %v", outcomes[0].Err, outcomes[1].Err)
		}
	})
}

// Without a random source the client cannot generate request IDs. Reads, and writes that supply an
// ID, still work.
func TestRandomFromNil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		id, err := openClient(t, cluster).NewRequestID()
		if err != nil {
			t.Fatal(err)
		}
		c, key := openClient(t, cluster, client.RandomFrom(nil)), client.NewKey("k", "")
		mustPut(t, c, key, "v", client.WithRequestID(id))
		if r := mustGet(t, c, key); !r.Found() {
			t.Errorf("%+v", r)
		}
		_, err = c.Put(t.Context(), bucket, key, nil)
		checkRejectedLocally(t, err, "request id", client.ErrInvalidArgument, "RandomFrom(nil)")
	})
}

// DialWith(nil) uses the default dialer.
func TestNilDialerUsesDefault(t *testing.T) {
	c, err := client.Open(timeoutContext(t), exampleCluster().Addrs(), client.DialWith(nil))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	mustPut(t, c, client.NewKey("dialled with nothing", ""), "v")
}
