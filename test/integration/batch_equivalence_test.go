package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// TestBatchMatchesSingleRequests runs one script with batches and with single requests, and compares
// all results. With four nodes, the receiving node owns only some of the items.
func TestBatchMatchesSingleRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := dialFirstNode(t, memcluster.Start(t, 4))
		for bucket, policy := range map[string]pb.ConflictPolicy{
			"siblings": pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS,
			"lww":      pb.ConflictPolicy_CONFLICT_POLICY_LWW,
			"linear":   pb.ConflictPolicy_CONFLICT_POLICY_LINEAR,
		} {
			create := &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: bucket, Conflict: policy}}
			if _, err := pb.NewClusterClient(conn).CreateBucket(t.Context(), create); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			single := &batchScript{t: t, kv: pb.NewKVClient(conn), bucket: bucket}
			batched := &batchScript{t: t, kv: pb.NewKVClient(conn), bucket: bucket, batched: true}
			single.run()
			batched.run()
			if len(batched.results) != len(single.results) {
				t.Fatalf("%s: got %d results, want %d", bucket, len(batched.results), len(single.results))
			}
			for i, want := range single.results {
				if got := batched.results[i]; got != want {
					t.Errorf("%s:\n batch: %s\nsingle: %s", bucket, got, want)
				}
			}
		}
	})
}

// batchScript sends requests singly or in batches, and logs the results that must not differ.
type batchScript struct {
	t       *testing.T
	kv      pb.KVClient
	bucket  string
	batched bool
	keys    []*pb.ItemKey
	results []string
}

func (s *batchScript) run() {
	for i := range 9 {
		s.keys = append(s.keys, key(numberedName("k", i), fmt.Sprint(s.batched)))
	}
	first := s.makeItems("a", nil)
	s.put("first write", first)
	if !strings.Contains(s.results[0], "versions=1") {
		s.t.Fatalf("%s: %s", s.bucket, s.results[0])
	}
	s.put("retry", first)
	contexts := s.put("blind write", s.makeItems("b", nil))
	contexts = s.put("with context", s.makeItems("c", func(i int, w *pb.BatchPutItem) { w.Context = contexts[i] }))
	s.put("with TTL", s.makeItems("d", func(i int, w *pb.BatchPutItem) {
		w.Context, w.Ttl = contexts[i], ttl(time.Hour)
	}))
	s.put("keep TTL", s.makeItems("e", func(_ int, w *pb.BatchPutItem) {
		w.Context, w.Ttl = []byte("*"), &pb.TimeToLive{Keep: new(pb.KeepTimeToLive)}
	}))
	s.put("duplicate keys", append(s.makeItems("f", nil), s.makeItems("f", nil)...))
	wildcard := s.makeItems("g", func(_ int, w *pb.BatchPutItem) { w.Context = []byte("*") })
	contexts = s.put("wildcard", wildcard)
	s.put("invalid items", s.makeItems("h", invalidateEveryOtherItem))
	s.put("wildcard retry", wildcard)
	s.deleteItemsAndReadBack("delete with context", s.makeItems("", func(i int, w *pb.BatchPutItem) { w.Context = contexts[i] }))
	s.put("large values", s.makeItems("i", func(i int, w *pb.BatchPutItem) { w.Value = make([]byte, i%3*40<<10) }))
	s.deleteItemsAndReadBack("invalid deletes", s.makeItems("", invalidateEveryOtherItem))
	deletes := s.makeItems("", nil)
	s.deleteItemsAndReadBack("delete", deletes)
	s.put("after delete", s.makeItems("j", nil))
	s.deleteItemsAndReadBack("delete retry", deletes)
}

func invalidateEveryOtherItem(i int, w *pb.BatchPutItem) {
	switch i {
	case 0:
		w.Key = nil
	case 2:
		w.Context = []byte("nonsense")
	case 4:
		w.RequestId = []byte("short")
	case 6:
		w.Ttl = ttl(-time.Second)
	case 8:
		w.Key = key("k", strings.Repeat("x", 1<<17))
	}
}

// makeItems returns one write per key, after applying change if it is not nil.
func (s *batchScript) makeItems(value string, change func(int, *pb.BatchPutItem)) []*pb.BatchPutItem {
	items := newBatchPutRequest(s.keys, value, nil).GetItems()
	for i := 0; i < len(items) && change != nil; i++ {
		change(i, items[i])
	}
	return items
}

// put writes items and then reads all keys. It returns the causal contexts of that read.
func (s *batchScript) put(step string, items []*pb.BatchPutItem) [][]byte {
	var batch *pb.BatchPutResponse
	if s.batched {
		var err error
		if batch, err = s.kv.BatchPut(s.t.Context(), &pb.BatchPutRequest{Bucket: s.bucket, Items: items}); err != nil {
			s.t.Fatal(err)
		}
	}
	start := len(s.results)
	for i, w := range items {
		var r *pb.PutResponse
		var err error
		if s.batched {
			r, err = batch.Results[i].GetOk(), status.ErrorProto(batch.Results[i].GetError())
		} else {
			r, err = s.kv.Put(s.t.Context(), &pb.PutRequest{
				Bucket: s.bucket, Key: w.Key, Value: w.Value, Context: w.Context, RequestId: w.RequestId, Ttl: w.Ttl,
			})
		}
		s.record(step, i%len(s.keys), err, "versions=%d repeated=%t context=%t TTL=%v",
			r.GetVersions(), r.GetRepeated(), len(r.GetContext()) > 0, remainingTTL(r.GetExpiresAtMs()))
	}
	slices.Sort(s.results[start:]) // a batch does not order the writes of one key
	return s.get(step)
}

// deleteItemsAndReadBack deletes items, ignoring their values and TTLs, and then reads all keys.
func (s *batchScript) deleteItemsAndReadBack(stepName string, items []*pb.BatchPutItem) {
	req := &pb.BatchDeleteRequest{Bucket: s.bucket}
	for _, w := range items {
		req.Items = append(req.Items, &pb.BatchDeleteItem{Key: w.Key, Context: w.Context, RequestId: w.RequestId})
	}
	var batch *pb.BatchDeleteResponse
	if s.batched {
		var err error
		if batch, err = s.kv.BatchDelete(s.t.Context(), req); err != nil {
			s.t.Fatal(err)
		}
	}
	for i, w := range items {
		var r *pb.DeleteResponse
		var err error
		if s.batched {
			r, err = batch.Results[i].GetOk(), status.ErrorProto(batch.Results[i].GetError())
		} else {
			r, err = s.kv.Delete(s.t.Context(),
				&pb.DeleteRequest{Bucket: s.bucket, Key: w.Key, Context: w.Context, RequestId: w.RequestId})
		}
		s.record(stepName, i, err, "versions=%d repeated=%t context=%t",
			r.GetVersions(), r.GetRepeated(), len(r.GetContext()) > 0)
	}
	s.get(stepName)
}

func (s *batchScript) get(step string) (contexts [][]byte) {
	synctest.Wait() // let the write reach the owners outside its quorum
	var batch *pb.BatchGetResponse
	if s.batched {
		var err error
		if batch, err = s.kv.BatchGet(s.t.Context(), &pb.BatchGetRequest{Bucket: s.bucket, Keys: s.keys}); err != nil {
			s.t.Fatal(err)
		}
	}
	for i, k := range s.keys {
		var r *pb.GetResponse
		var err error
		if s.batched {
			r, err = batch.Results[i].GetOk(), status.ErrorProto(batch.Results[i].GetError())
		} else {
			r, err = s.kv.Get(s.t.Context(), &pb.GetRequest{Bucket: s.bucket, Key: k})
		}
		var versions []string
		for _, v := range r.GetVersions() {
			versions = append(versions, fmt.Sprintf("%.1q(%d bytes, tombstone=%t, TTL=%v)",
				v.GetValue(), len(v.GetValue()), v.GetTombstone(), remainingTTL(v.GetExpiresAtMs())))
		}
		slices.Sort(versions)
		s.record("read after "+step, i, err, "%s", versions)
		contexts = append(contexts, r.GetContext())
	}
	return contexts
}

func (s *batchScript) record(step string, item int, err error, format string, args ...any) {
	result := fmt.Sprintf(format, args...)
	if err != nil {
		result = fmt.Sprintf("%v (%s)", err, reasonOf(err))
	}
	s.results = append(s.results, fmt.Sprintf("%s, item %d: %s", step, item, result))
}

func remainingTTL(expiresAtMs int64) time.Duration {
	if expiresAtMs == 0 {
		return 0
	}
	return time.Until(time.UnixMilli(expiresAtMs)).Round(time.Minute)
}
