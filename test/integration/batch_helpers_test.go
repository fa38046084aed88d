package integration

import (
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// dialFirstNode connects to the first node of a cluster, which then receives all requests.
func dialFirstNode(t *testing.T, c *memcluster.Cluster) *grpc.ClientConn {
	t.Helper()
	return dialMemoryNode(t, c, c.Nodes[0])
}

func dialMemoryNode(t *testing.T, c *memcluster.Cluster, n *memcluster.Node) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+n.Addr, grpc.WithContextDialer(c.DialDirect),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() }) // fails only if already closed
	return conn
}

func numberedKeys(prefix string, n int) (keys []*pb.ItemKey) {
	for i := range n {
		keys = append(keys, key(numberedName(prefix, i), ""))
	}
	return keys
}

// newBatchPutRequest returns a request that writes value to each key in the default bucket.
func newBatchPutRequest(keys []*pb.ItemKey, value string, o *pb.WriteOptions) *pb.BatchPutRequest {
	req := &pb.BatchPutRequest{Options: o}
	for _, k := range keys {
		req.Items = append(req.Items, &pb.BatchPutItem{Key: k, Value: []byte(value), RequestId: requestID()})
	}
	return req
}

// mustBatchPut fails the test unless every item succeeds.
func mustBatchPut(t *testing.T, kv pb.KVClient, req *pb.BatchPutRequest) (out []*pb.PutResponse) {
	t.Helper()
	resp, err := kv.BatchPut(t.Context(), req)
	if err != nil || len(resp.GetResults()) != len(req.GetItems()) {
		t.Fatalf("BatchPut of %d items: %d results, error %v", len(req.GetItems()), len(resp.GetResults()), err)
	}
	for i, r := range resp.GetResults() {
		if r.GetOk() == nil {
			t.Fatalf("item %d: %v", i, status.ErrorProto(r.GetError()))
		}
		out = append(out, r.GetOk())
	}
	return out
}

// wantBatchGet checks that a BatchGet returns the given sorted values for every key.
func wantBatchGet(t *testing.T, kv pb.KVClient, keys []*pb.ItemKey, r *pb.Consistency, want ...string) {
	t.Helper()
	resp, err := kv.BatchGet(t.Context(), &pb.BatchGetRequest{Keys: keys, Options: &pb.ReadOptions{R: r}})
	if err != nil || len(resp.GetResults()) != len(keys) {
		t.Fatalf("BatchGet of %d keys: %d results, error %v", len(keys), len(resp.GetResults()), err)
	}
	for i, r := range resp.GetResults() {
		if r.GetOk() == nil || !slices.Equal(valuesOf(r.GetOk().GetVersions()), want) {
			t.Fatalf("key %d: got %v, want values %q", i, r, want)
		}
	}
}

func defaultBucketItem(n *node.Node, k *pb.ItemKey) causal.ItemKey {
	return causal.ItemKey{Bucket: hooks(n).BucketID("default"), Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}
}

// wantReplicaValues checks the values in a node's store. It reads the store directly to avoid
// triggering read repair.
func wantReplicaValues(t *testing.T, n *node.Node, keys []*pb.ItemKey, want ...string) {
	t.Helper()
	for _, k := range keys {
		state, err := n.Store().Get(t.Context(), replica.StorageKey(defaultBucketItem(n, k)))
		var got []string
		for _, v := range state.Versions {
			got = append(got, string(v.Value))
		}
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s stores %q for %s (error %v), want %q", n.Name(), got, k.GetPartitionKey(), err, want)
		}
	}
}
