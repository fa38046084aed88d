package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// Large writes, reads and scans wait for memory quota, on owners and on other nodes. A request that
// is not admitted in time fails as overloaded. Small requests never wait behind large ones.
func TestLargeRequestsWaitForMemoryQuota(t *testing.T) {
	synctest.Test(t, testLargeRequestsWaitForMemoryQuota)
}

func testLargeRequestsWaitForMemoryQuota(t *testing.T) {
	const size = 2 << 20
	c := memcluster.StartWith(t, func(cfg *config.Config) { cfg.MaxInFlightBytes = 16 << 20 }, "a", "a", "a", "a")
	large, small := key("large", ""), key("small", "")
	value := bytes.Repeat([]byte("v"), size)
	calls := map[string]func(ctx context.Context, kv pb.KVClient) error{
		"put": func(ctx context.Context, kv pb.KVClient) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: large, Value: value, Context: []byte("*")})
			return err
		},
		"batch put": func(ctx context.Context, kv pb.KVClient) error {
			_, err := kv.BatchPut(ctx, &pb.BatchPutRequest{Items: []*pb.BatchPutItem{{Key: key("other", ""), Value: value, Context: []byte("*")}}})
			return err
		},
		"get": func(ctx context.Context, kv pb.KVClient) error {
			got, err := kv.Get(ctx, &pb.GetRequest{Key: large})
			if err == nil && len(got.GetVersions()[0].GetValue()) != size {
				t.Error("get returns another value")
			}
			return err
		},
		"query": func(ctx context.Context, kv pb.KVClient) error {
			_, err := kv.Query(ctx, &pb.QueryRequest{PartitionKey: large.GetPartitionKey()})
			return err
		},
		"scan": func(ctx context.Context, kv pb.KVClient) error {
			stream, err := kv.Scan(ctx, &pb.ScanRequest{})
			for err == nil {
				_, err = stream.Recv()
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		},
	}
	must(t, calls["put"](t.Context(), pb.NewKVClient(dialFirstNode(t, c))))
	owners := c.Owners(t, large.GetPartitionKey())
	other := slices.IndexFunc(c.Nodes, func(n *memcluster.Node) bool { return !slices.Contains(owners, n) })
	for _, n := range []*memcluster.Node{owners[0], c.Nodes[other]} {
		kv := pb.NewKVClient(dialMemoryNode(t, c, n))
		synctest.Wait() // all owners have the last write
		release := hooks(n.Real()).ExhaustMemoryQuota(t)
		var wait sync.WaitGroup
		for what, call := range calls {
			wait.Go(func() { wantReason(t, what, call(t.Context(), kv), pb.Reason_REASON_OVERLOADED) })
		}
		wait.Wait()
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: small, Value: []byte("v"), Context: []byte("*")}); err != nil {
			t.Errorf("a put of a small value: %v", err)
		}
		if _, err := kv.Query(t.Context(), &pb.QueryRequest{PartitionKey: small.GetPartitionKey()}); err != nil {
			t.Errorf("a query of small values: %v", err)
		}
		release()
		for what, call := range calls {
			ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
			if err := call(ctx, kv); err != nil {
				t.Errorf("%s after the quota was released: %v", what, err)
			}
			cancel()
		}
		hooks(n.Real()).ExhaustMemoryQuota(t)() // fails if a request leaked its quota
	}
}

// While large requests hold the whole memory quota, small requests with large results return
// partial results: a query stops before a large item, and a batch get omits the remainder.
func TestSmallItemsNeedNoMemoryQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.MaxInFlightBytes = 16 << 20 }})
		const items, size = 30, 100 << 10
		var keys []*pb.ItemKey
		for i := range items {
			keys = append(keys, key("p", fmt.Sprintf("%02d", i)))
			c.put(0, &pb.PutRequest{Key: keys[i], Value: bytes.Repeat([]byte("v"), size)})
		}
		c.put(0, &pb.PutRequest{Key: key("p", "20+"), Value: bytes.Repeat([]byte("v"), 2<<20)})
		defer hooks(c.Node(0)).ExhaustMemoryQuota(t)()
		found, token := 0, []byte(nil)
		for found < 21 {
			page, err := c.KV(0).Query(t.Context(), &pb.QueryRequest{PartitionKey: []byte("p"), PageToken: token})
			if err != nil || len(page.GetItems()) == 0 || len(page.GetNextPageToken()) == 0 {
				t.Fatalf("after %d items a page has %d, and a token of %d bytes: %v", found, len(page.GetItems()), len(page.GetNextPageToken()), err)
			}
			found, token = found+len(page.GetItems()), page.GetNextPageToken()
		}
		if found > 21 {
			t.Errorf("%d items are before the large one, want 21", found)
		}
		got, err := c.KV(0).BatchGet(t.Context(), &pb.BatchGetRequest{Keys: keys})
		if err != nil {
			t.Fatal(err)
		}
		read := 0
		for _, r := range got.GetResults() {
			if r.GetOk() != nil {
				read++
			}
		}
		if read < (1<<20)/size {
			t.Errorf("%d items were read of %d", read, items)
		}
	})
}

func TestWaitChangeReservesMemoryForLargeItems(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, MemoryLimit: tinyMemoryLimit,
			Configure: func(_ int, cfg *config.Config) { cfg.RequestTimeout = 4 * time.Second },
		})
		bucket := &pb.Bucket{Name: "plans", N: 1, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR}
		if _, err := c.Admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: bucket}); err != nil {
			t.Fatal(err)
		}
		c.put(0, &pb.PutRequest{Bucket: "plans", Key: key("large", ""), Value: make([]byte, 2<<20)})
		request := &pb.WaitChangeRequest{Bucket: "plans", Key: key("large", "")}

		release := hooks(c.Node(0)).ExhaustMemoryQuota(t)
		_, err := c.KV(0).WaitChange(t.Context(), request)
		wantReason(t, "WaitChange without free memory", err, pb.Reason_REASON_OVERLOADED)
		release()
		if reply, err := c.KV(0).WaitChange(t.Context(), request); !reply.GetPresentCut() {
			t.Errorf("WaitChange returned %v, %v, want a version without its value", reply, err)
		}
		hooks(c.Node(0)).ExhaustMemoryQuota(t)() // fails if a poll leaked its quota
	})
}
