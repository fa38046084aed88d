package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestExpiry checks TTLs in a cluster. The nodes share a wall clock, but their hybrid logical
// clocks may run slightly ahead of it, so a value can expire slightly early but never late.
func TestExpiry(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: withLongSlowReplicaWait})
		for _, test := range []struct {
			name string
			run  func(c *cluster)
		}{
			{"on all nodes", testExpiryOnAllNodes},
			{"a delete without a context", testDeleteOfExpiredItem},
			{"a sibling", testSiblingExpiry},
			{"last write wins", testLWWExpiry},
			{"pages count only live items", testPagesSkipExpiredItems},
			{"a retry", testRetryKeepsExpiry},
			{"a bucket's default", testBucketDefaultTTL},
			{"invalid TTL", testInvalidTTLIsRejected},
			{"clocks that differ", testExpiryUnderSkew},
		} {
			c.step(test.name, func() { test.run(c) })
		}
	})
}

const (
	// shortTTL leaves enough time to write and read a few items, even on a busy machine.
	shortTTL = 1500 * time.Millisecond
	longTTL  = time.Hour
)

func ttl(d time.Duration) *pb.TimeToLive {
	return &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: d.Milliseconds()}}
}

func noTTL() *pb.TimeToLive { return &pb.TimeToLive{Kind: &pb.TimeToLive_None{None: true}} }

// allOwnersWriteOptions returns options that make a write wait for every owner, so that a later read on any
// node sees it.
func allOwnersWriteOptions() *pb.WriteOptions {
	return &pb.WriteOptions{W: levelAll, Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
}

// putWithTTL writes a value with TTL d to all owners and checks that it expires d after its timestamp.
func (c *cluster) putWithTTL(at int, d time.Duration, req *pb.PutRequest) *pb.PutResponse {
	c.t.Helper()
	req.Ttl, req.Options = ttl(d), allOwnersWriteOptions()
	resp := c.put(at, req)
	if want := writeTime(resp).Add(d).UnixMilli(); resp.GetExpiresAtMs() != want {
		c.t.Errorf("timestamp %v, TTL %v: expires at %d, want %d", writeTime(resp), d, resp.GetExpiresAtMs(), want)
	}
	return resp
}

// waitExpired waits until a write has expired on every node's clock.
func (c *cluster) waitExpired(resp *pb.PutResponse) {
	time.Sleep(time.Until(time.UnixMilli(resp.GetExpiresAtMs()).Add(time.Millisecond)))
}

// notYetExpired reports whether a write is still unexpired on every node's clock. Tests use it to skip
// assertions when the machine was too slow.
func notYetExpired(resp *pb.PutResponse) bool {
	return time.Until(time.UnixMilli(resp.GetExpiresAtMs())) > 100*time.Millisecond
}

// scanSortKeys scans a bucket and returns its sort keys in sorted order.
func (c *cluster) scanSortKeys(at int, bucket string, keysOnly bool) []string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	stream, err := c.KV(at).Scan(ctx, &pb.ScanRequest{Bucket: bucket, KeysOnly: keysOnly})
	if err != nil {
		c.t.Fatal(err)
	}
	var out []string
	for {
		resp, err := stream.Recv()
		if err == io.EOF {
			slices.Sort(out)
			return out
		}
		if err != nil {
			c.t.Fatal(err)
		}
		for _, item := range resp.GetItems() {
			out = append(out, string(item.GetKey().GetSortKey()))
		}
	}
}

// querySortKeys pages through a query and returns the sort keys and the number of pages.
func (c *cluster) querySortKeys(at int, req *pb.QueryRequest) (keys []string, pages int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	for {
		resp, err := c.KV(at).Query(ctx, req)
		if err != nil {
			c.t.Fatal(err)
		}
		pages++
		for _, item := range resp.GetItems() {
			if len(item.GetVersions()) == 0 {
				c.t.Errorf("%q has no versions and is in a page", item.GetKey().GetSortKey())
			}
			keys = append(keys, string(item.GetKey().GetSortKey()))
		}
		if req.PageToken = resp.GetNextPageToken(); len(req.PageToken) == 0 {
			return keys, pages
		}
	}
}

// A value reports its expiration time, after which no read on any node returns it. A write with the
// context of such a read replaces it.
func testExpiryOnAllNodes(c *cluster) {
	c.createBucket(&pb.Bucket{Name: "expiry"})
	k := key("everywhere", "s")
	forever := key("everywhere", "z")
	c.put(0, &pb.PutRequest{Bucket: "expiry", Key: forever, Value: []byte("kept")})
	written := c.putWithTTL(3, shortTTL, &pb.PutRequest{Bucket: "expiry", Key: k, Value: []byte("v")})
	got := c.get(4, &pb.GetRequest{Bucket: "expiry", Key: k})
	if notYetExpired(written) && (len(got.GetVersions()) != 1 || got.GetVersions()[0].GetExpiresAtMs() != written.GetExpiresAtMs()) {
		c.t.Errorf("before: %v", got.GetVersions())
	}
	if v := c.checkValues(0, "expiry", forever, "kept").GetVersions(); len(v) != 1 || v[0].GetExpiresAtMs() != 0 {
		c.t.Errorf("a value without time to live: %v", v)
	}
	c.waitExpired(written)
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	for at := range c.Size() {
		got := c.checkValues(at, "expiry", k)
		if len(got.GetContext()) == 0 {
			c.t.Errorf("through %s: no context", c.Name(at))
		}
		batch, err := c.KV(at).BatchGet(ctx, &pb.BatchGetRequest{Bucket: "expiry", Keys: []*pb.ItemKey{k, forever}})
		if err != nil || len(batch.GetResults()[0].GetOk().GetVersions()) != 0 || len(batch.GetResults()[1].GetOk().GetVersions()) != 1 {
			c.t.Errorf("batch through %s: %v, %v", c.Name(at), batch, err)
		}
		for _, reverse := range []bool{false, true} {
			if keys, _ := c.querySortKeys(at, &pb.QueryRequest{Bucket: "expiry", PartitionKey: k.GetPartitionKey(), Reverse: reverse}); !slices.Equal(keys, []string{"z"}) {
				c.t.Errorf("query through %s: %q", c.Name(at), keys)
			}
		}
		for _, keysOnly := range []bool{false, true} {
			if keys := c.scanSortKeys(at, "expiry", keysOnly); !slices.Equal(keys, []string{"z"}) {
				c.t.Errorf("scan through %s: %q", c.Name(at), keys)
			}
		}
		resp := c.put(at, &pb.PutRequest{
			Bucket: "expiry", Key: k, Value: []byte("v"), Context: got.GetContext(),
			Ttl: ttl(time.Millisecond), Options: allOwnersWriteOptions(),
		})
		if resp.GetVersions() != 1 {
			c.t.Errorf("%d versions: the context does not cover the expired version", resp.GetVersions())
		}
		c.waitExpired(resp)
	}
}

func testDeleteOfExpiredItem(c *cluster) {
	k := key("expired-delete", "")
	c.waitExpired(c.putWithTTL(0, time.Millisecond, &pb.PutRequest{Key: k, Value: []byte("v")}))
	if resp := c.delete(3, &pb.DeleteRequest{Key: k, Options: allOwnersWriteOptions()}); resp.GetVersions() != 1 {
		c.t.Errorf("%d versions after the delete", resp.GetVersions())
	}
	c.checkValues(4, "", k)
}

// An expired sibling is hidden from readers, but their causal context still covers it. An item with
// only a tombstone and an expired sibling is absent.
func testSiblingExpiry(c *cluster) {
	k := key("expired-sibling", "")
	c.put(0, &pb.PutRequest{Key: k, Value: []byte("stays"), Options: allOwnersWriteOptions()})
	written := c.putWithTTL(1, time.Millisecond, &pb.PutRequest{Key: k, Value: []byte("goes")})
	if written.GetVersions() != 2 || len(written.GetContext()) != 0 {
		c.t.Errorf("write that creates a sibling: %v", written)
	}
	c.waitExpired(written)
	got := c.checkValues(2, "", k, "stays")
	if resp := c.put(3, &pb.PutRequest{
		Key: k, Value: []byte("new"), Context: got.GetContext(), Options: allOwnersWriteOptions(),
	}); resp.GetVersions() != 1 {
		c.t.Errorf("%d versions after a write with the context", resp.GetVersions())
	}
	seen := c.checkValues(4, "", k, "new")
	written = c.putWithTTL(0, time.Millisecond, &pb.PutRequest{Key: k, Value: []byte("goes, too")})
	c.delete(1, &pb.DeleteRequest{Key: k, Context: seen.GetContext(), Options: allOwnersWriteOptions()})
	c.waitExpired(written)
	c.checkValues(2, "", k)
}

// The expiry of a value does not resurrect the value that it overwrote.
func testLWWExpiry(c *cluster) {
	const bucket = "expiry-lww"
	c.createBucket(&pb.Bucket{Name: bucket, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
	k := key("k", "")
	c.put(0, &pb.PutRequest{Bucket: bucket, Key: k, Value: []byte("old"), Options: allOwnersWriteOptions()})
	c.waitExpired(c.putWithTTL(1, time.Millisecond, &pb.PutRequest{Bucket: bucket, Key: k, Value: []byte("last")}))
	for at := range c.Size() {
		c.checkValues(at, bucket, k)
	}
	c.put(2, &pb.PutRequest{Bucket: bucket, Key: k, Value: []byte("new"), Options: allOwnersWriteOptions()})
	c.checkValues(3, bucket, k, "new")
}

// Three of every four items expire. Only live items count toward a page's limit.
func testPagesSkipExpiredItems(c *cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	batch := &pb.BatchPutRequest{Options: allOwnersWriteOptions()}
	var want []string
	for i := range 400 {
		item := &pb.BatchPutItem{Key: key("expired-pages", fmt.Sprintf("%03d", i)), Value: []byte("v"), Ttl: ttl(time.Millisecond)}
		if i%4 == 3 {
			item.Ttl = ttl(longTTL)
			want = append(want, string(item.GetKey().GetSortKey()))
		}
		batch.Items = append(batch.Items, item)
	}
	var wrote *pb.BatchPutResponse
	c.Eventually("all items are written", func() (done bool) { // on a busy machine replicas may not answer in time
		var err error
		wrote, err = c.KV(0).BatchPut(ctx, batch)
		return err == nil && !slices.ContainsFunc(wrote.GetResults(), func(r *pb.BatchPutResult) bool { return r.GetOk() == nil })
	})
	for _, r := range wrote.GetResults() {
		if time.Until(time.UnixMilli(r.GetOk().GetExpiresAtMs())) < longTTL/2 {
			c.waitExpired(r.GetOk())
		}
	}
	keys, pages := c.querySortKeys(1, &pb.QueryRequest{PartitionKey: []byte("expired-pages"), Limit: 25})
	if !slices.Equal(keys, want) || pages != 4 {
		c.t.Errorf("%d items in %d pages, want %d in 4", len(keys), pages, len(want))
	}
}

// A retry keeps the original expiration time, even through another node and with a different TTL.
func testRetryKeepsExpiry(c *cluster) {
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	if err != nil {
		c.t.Fatal(err)
	}
	first := &pb.PutRequest{Key: key("expiry-retry", ""), Value: []byte("v"), RequestId: id[:]}
	written := c.putWithTTL(0, longTTL, first)
	for at := range c.Size() {
		again := c.put(at, &pb.PutRequest{Key: first.Key, Value: first.Value, RequestId: first.RequestId, Ttl: ttl(2 * longTTL)})
		if !again.GetRepeated() || again.GetExpiresAtMs() != written.GetExpiresAtMs() {
			c.t.Errorf("a retry through %s: repeated is %t, expires at %d, before at %d", c.Name(at), again.GetRepeated(), again.GetExpiresAtMs(), written.GetExpiresAtMs())
		}
	}
}

// A put without a TTL uses the bucket's default TTL at the time of the put.
func testBucketDefaultTTL(c *cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	const bucket = "expiry-default"
	c.createBucket(&pb.Bucket{Name: bucket, TtlMs: longTTL.Milliseconds()})
	checkTTL := func(what string, at int, want time.Duration, t *pb.TimeToLive) {
		c.t.Helper()
		k := key(what, c.Name(at))
		resp := c.put(at, &pb.PutRequest{
			Bucket: bucket, Key: k, Value: []byte("v"), Ttl: t, Options: allOwnersWriteOptions(),
		})
		expires := int64(0)
		if want > 0 {
			expires = writeTime(resp).Add(want).UnixMilli()
		}
		got := c.checkValues(at, bucket, k, "v").GetVersions()
		if resp.GetExpiresAtMs() != expires || len(got) != 1 || got[0].GetExpiresAtMs() != expires {
			c.t.Errorf("%s, through %s: expires at %d and %v, want %d", what, c.Name(at), resp.GetExpiresAtMs(), got, expires)
		}
	}
	alter := func(t *pb.TimeToLive, want time.Duration) {
		c.t.Helper()
		c.alterBucket(&pb.AlterBucketRequest{Name: bucket, Ttl: t})
		for at := range c.Size() {
			c.Eventually(c.Name(at)+" knows the change", func() bool {
				return c.lookUpBucket(at, bucket).GetTtlMs() == want.Milliseconds()
			})
		}
	}
	for at := range c.Size() {
		checkTTL("default", at, longTTL, nil)
		checkTTL("empty", at, longTTL, &pb.TimeToLive{})
		checkTTL("its own", at, 2*longTTL, ttl(2*longTTL))
		checkTTL("none", at, 0, noTTL())
	}
	alter(ttl(3*longTTL), 3*longTTL)
	checkTTL("altered", 4, 3*longTTL, nil)
	alter(noTTL(), 0)
	checkTTL("no more", 4, 0, nil)
	alter(nil, 0)
	_, err := c.Admin(0).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: bucket, TtlMs: 1}})
	wantReason(c.t, "an existing bucket with a different TTL", err, pb.Reason_REASON_BUCKET_EXISTS)
}

// An invalid TTL is rejected, and nothing is written.
func testInvalidTTLIsRejected(c *cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	k := key("expiry-refused", "")
	for _, t := range []*pb.TimeToLive{
		{Kind: &pb.TimeToLive_Ms{}},
		{Kind: &pb.TimeToLive_Ms{Ms: -1}},
		{Kind: &pb.TimeToLive_Ms{Ms: -1 << 63}},
		{Kind: &pb.TimeToLive_Ms{Ms: 36_500*24*3600*1000 + 1}},
		{Kind: &pb.TimeToLive_Ms{Ms: 1<<63 - 1}},
		{Kind: &pb.TimeToLive_None{}},
	} {
		for at := range c.Size() {
			_, err := c.tryPut(at, &pb.PutRequest{Key: k, Value: []byte("v"), Ttl: t})
			wantReason(c.t, "a put with "+t.String(), err, pb.Reason_REASON_INVALID_ARGUMENT)
		}
		_, err := c.Admin(0).AlterBucket(ctx, &pb.AlterBucketRequest{Name: "default", Ttl: t})
		wantReason(c.t, "a bucket with "+t.String(), err, pb.Reason_REASON_INVALID_ARGUMENT)
	}
	for _, ms := range []int64{-1, 36_500*24*3600*1000 + 1, 1<<63 - 1} {
		_, err := c.Admin(0).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: "refused", TtlMs: ms}})
		wantReason(c.t, "a new bucket", err, pb.Reason_REASON_INVALID_ARGUMENT)
	}
	if got := c.checkValues(0, "", k); len(got.GetContext()) != 0 {
		c.t.Error("something was written")
	}
	longest := c.put(1, &pb.PutRequest{Key: k, Value: []byte("v"), Ttl: ttl(36_500 * 24 * time.Hour)})
	if years := time.UnixMilli(longest.GetExpiresAtMs()).Year() - time.Now().Year(); years < 99 || years > 100 {
		c.t.Errorf("the longest time to live ends in %d years", years)
	}
}

// A node whose clock is behind may keep returning an expired value, but only for as long as its
// skew. Expiry depends on the clocks of the reading node and of the node that timestamped the
// write. The skew here is well within the maximum offset.
func testExpiryUnderSkew(c *cluster) {
	const skewedNode, skew = 2, 200 * time.Millisecond
	k := key("expiry-skew", "")
	others := slices.DeleteFunc(indexesBelow(c.Size()), func(i int) bool { return i == skewedNode })
	c.SetClockOffset(skewedNode, -skew)
	defer c.SetClockOffset(skewedNode, 0)
	written := c.putWithTTL(others[0], time.Millisecond, &pb.PutRequest{Key: k, Value: []byte("v")})
	c.waitExpired(written)
	for _, at := range others {
		c.checkValues(at, "", k)
	}
	time.Sleep(skew)
	c.checkValues(skewedNode, "", k)
}
