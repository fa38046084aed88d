package clienttest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/test/long"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const bucket = "default"

var key = client.NewKey("cart:42", "")

// timeoutContext returns a context whose timeout is long enough for a heavily loaded machine.
func timeoutContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// longParallelTest marks a test as long and runs it in parallel. It is for tests that are mostly idle.
func longParallelTest(t *testing.T) {
	t.Helper()
	long.Test(t)
	t.Parallel()
}

// put writes value, retrying quorum errors with the same request ID. On a loaded machine, nodes may
// briefly consider each other down and reject writes that need all replicas.
func put(t *testing.T, c *client.Client, value string, opts ...client.CallOption) *client.Written {
	t.Helper()
	id, err := c.NewRequestID()
	if err != nil {
		t.Fatal(err)
	}
	ctx := timeoutContext(t)
	for {
		w, err := c.Put(ctx, bucket, key, []byte(value), append(opts, client.WithRequestID(id))...)
		if err == nil {
			return w
		}
		if !errors.Is(err, client.ErrQuorum) || ctx.Err() != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// mustGet fails the test unless want is the item's only value.
func mustGet(t *testing.T, c *client.Client, want string, opts ...client.CallOption) {
	t.Helper()
	ctx := timeoutContext(t)
	r, err := c.Get(ctx, bucket, key, opts...)
	for errors.Is(err, client.ErrQuorum) && ctx.Err() == nil { // retry spurious quorum errors
		time.Sleep(10 * time.Millisecond)
		r, err = c.Get(ctx, bucket, key, opts...)
	}
	if err != nil {
		t.Fatal(err)
	}
	if value, err := r.Value(); err != nil || string(value) != want {
		t.Fatalf("got %q, %v, want %q", value, err, want)
	}
}

// When every node is isolated, a strict write is rejected without being applied, and the error
// reports the replica counts.
func TestPartition(t *testing.T) {
	longParallelTest(t)
	cluster := clienttest.Start(t, clienttest.Options{})
	c := cluster.Client()
	first := put(t, c, "before", client.Strict())

	cluster.Partition([]int{0}, []int{1}, []int{2})
	cluster.Settle()
	_, err := c.Put(timeoutContext(t), bucket, key, []byte("lost"), client.Strict(), client.WithContext(first.Context))
	var e *client.Error
	if !errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrOutcomeUnknown) || !errors.As(err, &e) {
		t.Fatalf("a strict put without a quorum: %v", err)
	}
	if e.Required != 2 || e.Live != 1 || e.Received != 0 {
		t.Fatalf("required %d, received %d, live %d", e.Required, e.Received, e.Live)
	}

	// Two connected nodes form a quorum, even if the client tries the isolated node first.
	cluster.Partition([]int{0, 1})
	cluster.Settle()
	second := put(t, c, "during", client.Strict(), client.WithContext(first.Context))

	cluster.Heal()
	cluster.Settle()
	mustGet(t, c, "during", client.Strict(), client.R(client.All))
	put(t, c, "after", client.Strict(), client.W(client.All), client.WithContext(second.Context))
}

// Acknowledged writes survive a power loss on all nodes.
func TestWritesSurviveKillingAllNodes(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.Options{})
	c := cluster.Client()
	put(t, c, "kept")
	for i := range cluster.Nodes() {
		cluster.Kill(i)
	}
	ctx := timeoutContext(t)
	for { // the first calls may find their connections broken
		_, err := c.Get(ctx, bucket, key, client.Timeout(2*time.Second))
		if errors.Is(err, client.ErrConnect) {
			break
		}
		if err == nil || ctx.Err() != nil {
			t.Fatalf("Get with all nodes down: %v", err)
		}
	}
	for i := range cluster.Nodes() {
		cluster.Restart(i)
	}
	cluster.Settle()
	mustGet(t, c, "kept")
}

// With one of three owners stopped and another killed, sloppy writes succeed through fallbacks. The
// owners catch up after they restart.
func TestStopAndKill(t *testing.T) {
	longParallelTest(t)
	cluster := clienttest.Start(t, clienttest.Options{Nodes: 5})
	c := cluster.Client()
	owners, others := cluster.Owners(bucket, key.Partition), cluster.Others(bucket, key.Partition)
	if len(owners) != 3 || len(others) != 2 {
		t.Fatalf("owners %v, others %v", owners, others)
	}
	cluster.Stop(owners[0])
	cluster.Kill(owners[1])
	cluster.Settle()
	w := put(t, c, "stood in for", client.Sloppy(), client.W(client.All), client.WithExplain())
	if w.Fallbacks != 2 {
		t.Fatalf("%d fallbacks: %+v", w.Fallbacks, w.Explain)
	}
	for _, r := range w.Explain.Replicas {
		for _, gone := range owners[:2] {
			if r.Node == cluster.Name(gone) {
				t.Fatalf("%s is down but was contacted", r.Node)
			}
		}
	}
	cluster.Restart(owners[0])
	cluster.Restart(owners[1])
	cluster.Settle()
	// The owners receive the value through hinted handoff or read repair.
	mustGet(t, c, "stood in for", client.Strict(), client.R(client.All))
	// Restart also works on a running node.
	cluster.Restart(owners[2])
	cluster.Settle()
	mustGet(t, c, "stood in for", client.Strict(), client.R(client.All))
}

// Delay applies to messages in both directions, until Heal is called.
func TestDelay(t *testing.T) {
	longParallelTest(t)
	cluster := clienttest.Start(t, clienttest.Options{})
	c := cluster.Client()
	put(t, c, "one") // establish connections
	const d = 150 * time.Millisecond
	cluster.Delay(cluster.Owners(bucket, key.Partition)[2], d)
	begun := time.Now()
	put(t, c, "two", client.Strict(), client.W(client.All), client.Timeout(time.Minute))
	if took := time.Since(begun); took < 2*d {
		t.Fatalf("a round trip to a node whose messages take %v each was done after %v", d, took)
	}
	cluster.Heal()
	put(t, c, "three", client.Strict(), client.W(client.All))
}

// Clusters can run in parallel without sharing data, and the test's own goroutines may outlive
// them.
func TestParallelClusters(t *testing.T) {
	outlives := make(chan struct{})
	done := make(chan struct{})
	t.Run("clusters", func(t *testing.T) {
		for i := range 2 {
			t.Run(fmt.Sprint(i), func(t *testing.T) {
				t.Parallel()
				c := clienttest.Start(t, clienttest.Options{Nodes: 1 + i}).Client()
				if i == 0 {
					go func() { <-outlives; close(done) }()
				}
				put(t, c, fmt.Sprint(i))
				mustGet(t, c, fmt.Sprint(i))
			})
		}
	})
	close(outlives)
	<-done
}

func TestOpen(t *testing.T) {
	cluster, err := clienttest.Open(clienttest.Options{Nodes: 1})
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.Open(timeoutContext(t), cluster.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	put(t, c, "v")
	func() {
		defer func() {
			if r := fmt.Sprint(recover()); !strings.Contains(r, "invalid node 1") {
				t.Errorf("Kill of a nonexistent node: %s", r)
			}
		}()
		cluster.Kill(1)
	}()
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	for range 2 {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	}
	for _, n := range []int{-1, clienttest.MaxNodes + 1} {
		if _, err := clienttest.Open(clienttest.Options{Nodes: n}); err == nil {
			t.Errorf("Open accepted %d nodes", n)
		}
	}
}

// A test cluster behaves like a real one: it supports new buckets and large values.
func TestLargeValueInNewBucket(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.Options{Nodes: 1})
	c := cluster.Client()
	if _, _, err := c.CreateBucket(timeoutContext(t), client.Bucket{Name: "files", N: 1}); err != nil {
		t.Fatal(err)
	}
	value := bytes.Repeat([]byte("x"), 1<<20)
	if _, err := c.Put(timeoutContext(t), "files", key, value); err != nil {
		t.Fatal(err)
	}
	r, err := c.Get(timeoutContext(t), "files", key)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := r.Value(); err != nil || !bytes.Equal(got, value) {
		t.Fatalf("%d bytes, %v", len(got), err)
	}
}

// A strict write fails because two owners have just died. No node has detected that yet, so the
// write is sent to them and the error names them.
func TestErrorListsFailedReplicas(t *testing.T) {
	longParallelTest(t)
	cluster := clienttest.Start(t, clienttest.Options{})
	c := cluster.Client(client.MaxTries(1))
	owners := cluster.Owners(bucket, key.Partition)
	put(t, c, "one", client.W(client.All)) // establish connections to all owners
	status, err := c.Status(timeoutContext(t))
	if err != nil {
		t.Fatal(err)
	}
	cluster.Kill(owners[1])
	cluster.Kill(owners[2])
	// The first writes may discover the failures. Later writes are then rejected up front.
	_, err = c.Put(timeoutContext(t), bucket, key, []byte("two"), client.Strict(), client.W(client.All),
		client.Timeout(5*time.Second))
	var e *client.Error
	if !errors.Is(err, client.ErrQuorum) || !errors.As(err, &e) || e.RequestID.IsZero() {
		t.Fatal(err)
	}
	for _, f := range e.Failures {
		name := ""
		for _, n := range status.Nodes {
			if n.ID == f.Node {
				name = n.Name
			}
		}
		if (name != cluster.Name(owners[1]) && name != cluster.Name(owners[2])) || f.Message == "" {
			t.Errorf("%s failed: %s", name, f.Message)
		}
	}
	if errors.Is(err, client.ErrOutcomeUnknown) && len(e.Failures) == 0 {
		t.Errorf("the error lists no failed replicas: %v", err)
	}
}
