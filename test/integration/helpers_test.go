package integration

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestMain(m *testing.M) {
	flag.Parse()
	parallelSet := false
	flag.Visit(func(f *flag.Flag) { parallelSet = parallelSet || f.Name == "test.parallel" })
	if !parallelSet { // the parallel tests mostly wait, so oversubscribe the CPUs
		if err := flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0))); err != nil {
			panic(err)
		}
	}
	goleak.VerifyTestMain(m)
}

// callTimeout is the timeout for a request that should succeed. It only guards against hangs, and
// is generous because the machine may be busy.
const callTimeout = time.Minute

func key(partition, sort string) *pb.ItemKey {
	return &pb.ItemKey{PartitionKey: []byte(partition), SortKey: []byte(sort)}
}

func consistencyReplicas(n int) *pb.Consistency {
	return &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: uint32(n)}}
}

func consistencyLevel(l pb.Level) *pb.Consistency {
	return &pb.Consistency{Kind: &pb.Consistency_Level{Level: l}}
}

var (
	levelAll    = consistencyLevel(pb.Level_LEVEL_ALL)
	levelQuorum = consistencyLevel(pb.Level_LEVEL_QUORUM)
	levelOne    = consistencyLevel(pb.Level_LEVEL_ONE)
)

// cluster wraps testcluster.Cluster with common helpers. Each helper sends its request to the node
// with the given index.
type cluster struct {
	*testcluster.Cluster
	t testing.TB
}

func newCluster(t *testing.T, o testcluster.Options) *cluster {
	t.Helper()
	return &cluster{testcluster.New(t, o), t}
}

// newParallelCluster is like newCluster, but marks the test as parallel. It is for tests in real time;
// testcluster.Test does the same for tests in fake time.
func newParallelCluster(t *testing.T, o testcluster.Options) *cluster {
	t.Helper()
	t.Parallel()
	o.IgnoreUnrelatedGoroutines = true
	return newCluster(t, o)
}

// withLongSlowReplicaWait makes nodes wait for a slow owner instead of trying another node. On a
// busy machine any owner may be slow, and some tests check which nodes took part.
func withLongSlowReplicaWait(_ int, cfg *config.Config) { cfg.SlowReplica = callTimeout }

// step runs a named part of a test. It stands in for t.Run, which fake time does not allow.
func (c *cluster) step(name string, run func()) {
	c.t.Helper()
	c.t.Log("step:", name)
	run()
}

// forSubtest returns a view of the cluster that reports failures to the subtest t.
func (c *cluster) forSubtest(t *testing.T) *cluster { return &cluster{c.ForSubtest(t), t} }

func (c *cluster) tryPut(at int, req *pb.PutRequest) (*pb.PutResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return c.KV(at).Put(ctx, req)
}

// withRetries retries a call, like the client library, while replicas appear down or time out, as
// they can on a busy machine. Writes carry a request ID, so they apply once.
func withRetries[Req, Resp any](call func(int, Req) (Resp, error), at int, req Req) (Resp, error) {
	for end := time.Now().Add(callTimeout); ; time.Sleep(20 * time.Millisecond) {
		resp, err := call(at, req)
		code := status.Code(err)
		if code != codes.Unavailable && code != codes.DeadlineExceeded || time.Now().After(end) {
			return resp, err
		}
	}
}

func requestID() []byte {
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	if err != nil {
		panic(err) // tests cannot run without a random source
	}
	return id[:]
}

func (c *cluster) put(at int, req *pb.PutRequest) *pb.PutResponse {
	c.t.Helper()
	if len(req.GetRequestId()) == 0 {
		req = proto.CloneOf(req)
		req.RequestId = requestID()
	}
	resp, err := withRetries(c.tryPut, at, req)
	if err != nil {
		c.t.Fatalf("put %q at %s: %v", req.GetKey().GetPartitionKey(), c.Name(at), err)
	}
	return resp
}

func (c *cluster) tryGet(at int, req *pb.GetRequest) (*pb.GetResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return c.KV(at).Get(ctx, req)
}

func (c *cluster) get(at int, req *pb.GetRequest) *pb.GetResponse {
	c.t.Helper()
	resp, err := withRetries(c.tryGet, at, req)
	if err != nil {
		c.t.Fatalf("get %q at %s: %v", req.GetKey().GetPartitionKey(), c.Name(at), err)
	}
	return resp
}

// checkValues checks the values of an item, read from all its replicas through one node.
func (c *cluster) checkValues(at int, bucket string, k *pb.ItemKey, values ...string) *pb.GetResponse {
	c.t.Helper()
	got := c.get(at, &pb.GetRequest{Bucket: bucket, Key: k, Options: &pb.ReadOptions{R: levelAll}})
	if have := valuesOf(got.GetVersions()); !slices.Equal(have, slices.Sorted(slices.Values(values))) {
		c.t.Errorf("%q through %s: %q, want %q", k.GetPartitionKey(), c.Name(at), have, values)
	}
	return got
}

// valuesOf returns the sorted values of versions, with "†" for a tombstone.
func valuesOf(versions []*pb.Version) []string {
	var out []string
	for _, v := range versions {
		if v.GetTombstone() {
			out = append(out, "†")
		} else {
			out = append(out, string(v.GetValue()))
		}
	}
	slices.Sort(out)
	return out
}

// createBucket makes a bucket and waits until all running nodes know it.
func (c *cluster) createBucket(b *pb.Bucket) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	_, err := withRetries(func(at int, req *pb.CreateBucketRequest) (*pb.CreateBucketResponse, error) {
		return c.Admin(at).CreateBucket(ctx, req)
	}, 0, &pb.CreateBucketRequest{Bucket: b})
	if err != nil {
		c.t.Fatalf("create bucket %s: %v", b.GetName(), err)
	}
	for i := range c.Size() {
		if c.Node(i) != nil {
			c.Eventually(c.Name(i)+" knows bucket "+b.GetName(), func() bool {
				return c.lookUpBucket(i, b.GetName()) != nil
			})
		}
	}
}

func (c *cluster) alterBucket(req *pb.AlterBucketRequest) {
	c.t.Helper()
	_, err := withRetries(func(at int, req *pb.AlterBucketRequest) (*pb.AlterBucketResponse, error) {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		return c.Admin(at).AlterBucket(ctx, req)
	}, 1, req)
	if err != nil {
		c.t.Fatalf("alter bucket %s: %v", req.GetName(), err)
	}
}

// lookUpBucket returns a node's view of a bucket, or nil if the node does not list it.
func (c *cluster) lookUpBucket(at int, name string) *pb.Bucket {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	list, err := c.Admin(at).ListBuckets(ctx, &pb.ListBucketsRequest{})
	if err != nil {
		return nil
	}
	for _, b := range list.GetBuckets() {
		if b.GetName() == name {
			return b
		}
	}
	return nil
}

// reasonOf returns the reason in an error's Starling ErrorInfo, or "" if it has none.
func reasonOf(err error) string {
	info := errorInfoOf(err)
	if info.GetDomain() != "starling" {
		return ""
	}
	return info.GetReason()
}

func errorInfoOf(err error) *errdetails.ErrorInfo {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}

// wantReason checks that err is a Starling error with the given reason.
func wantReason(t testing.TB, what string, err error, reason pb.Reason) {
	t.Helper()
	want := strings.TrimPrefix(reason.String(), "REASON_")
	if got := reasonOf(err); err == nil || got != want {
		t.Errorf("%s: %v (reason %q), want reason %s", what, err, got, want)
	}
}

// pendingHints returns the cluster's total pending hints, as reported by one node. It returns -1 if any
// running node did not answer.
func (c *cluster) pendingHints(at int) int {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	resp, err := c.Admin(at).Hints(ctx, &pb.HintsRequest{})
	if err != nil {
		return -1
	}
	n := 0
	for _, h := range resp.GetHints() {
		n += int(h.GetItems())
	}
	for _, name := range resp.GetMissing() {
		if i := c.Index(name); i >= 0 && c.Node(i) != nil {
			return -1
		}
	}
	return n
}

// forEachPermutation calls f with every permutation of 0 to n-1.
func forEachPermutation(n int, f func(order []int)) {
	var walk func(order, rest []int)
	walk = func(order, rest []int) {
		if len(rest) == 0 {
			f(slices.Clone(order))
			return
		}
		for i, x := range rest {
			left := append(slices.Clone(rest[:i]), rest[i+1:]...)
			walk(append(slices.Clone(order), x), left)
		}
	}
	walk(nil, indexesBelow(n))
}

func indexesBelow(n int) []int {
	out := make([]int, n)
	for i := range out {
		out[i] = i
	}
	return out
}

func numberedName(prefix string, i int) string { return fmt.Sprintf("%s%04d", prefix, i) }
