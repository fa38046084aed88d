package integration

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A put that keeps the TTL must not make a value permanent because it has vanished since the read. If the read
// itself found no value, the put creates the item.
func TestKeepTTLOfVanishedValue(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 4})
		cl, ctx, value := c.Client(), t.Context(), []byte("v")
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, policy := range []client.Conflict{client.ConflictSiblings, client.ConflictLWW, client.ConflictMerge} {
			bucket := policy.String()
			_, _, err := cl.CreateBucket(ctx, client.Bucket{Name: bucket, Conflict: policy})
			check(err)
			get := func(name string) *client.Result {
				result, err := cl.Get(ctx, bucket, client.NewKey(name, ""))
				check(err)
				return result
			}
			create := func(name string) *client.Written {
				written, err := cl.Set(ctx, bucket, client.NewKey(name, ""), value, client.TTL(time.Second))
				check(err)
				return written
			}
			keep := func(via *client.Client, name string, seen client.Context, opts ...client.CallOption) *client.Written {
				opts = append(opts, client.WithContext(seen), client.KeepTTL())
				written, err := via.Put(ctx, bucket, client.NewKey(name, ""), value, opts...)
				check(err)
				return written
			}
			lifetime := func(w *client.Written) time.Duration { return w.Expires.Sub(w.Dot.HLC.Time()) }

			seen := map[string]client.Context{"written": create("written").Context}
			for _, name := range []string{"got", "scanned", "batch", "absent", "touched"} {
				create(name)
			}
			seen["got"] = get("got").Context
			for page, err := range cl.Scan(ctx, bucket, client.ScanOptions{}) {
				check(err)
				for _, item := range page.Items {
					if string(item.Key.Partition) == "scanned" {
						seen["scanned"] = item.Context
					}
				}
			}
			batch := []client.PutItem{{Key: client.NewKey("batch", ""), Value: value, Context: get("batch").Context}}
			beforeTouch := get("touched").Context
			touched, err := cl.Touch(ctx, bucket, client.NewKey("touched", ""), time.Hour)
			check(err)

			deleted := create("deleted")
			_, err = cl.Delete(ctx, bucket, client.NewKey("deleted", ""))
			check(err)
			if got := keep(cl, "deleted", deleted.Context).Expires; got.Sub(deleted.Expires).Abs() > 100*time.Millisecond {
				t.Errorf("%s: a value that was to expire at %v returns from a delete until %v", bucket, deleted.Expires, got)
			}

			time.Sleep(2 * time.Second)
			for name, context := range seen {
				for node := range 4 { // one of them forwards the write
					if got := lifetime(keep(c.ClientAt(node), name, context)); got != time.Millisecond {
						t.Errorf("%s, %s, node %d: the expired value has returned for %v", bucket, name, node, got)
					}
					time.Sleep(10 * time.Millisecond)
				}
			}
			check(cl.BatchPut(ctx, bucket, batch, client.KeepTTL())[0].Err)
			time.Sleep(10 * time.Millisecond)
			if get("batch").Found() {
				t.Errorf("%s: a batch has revived an expired value", bucket)
			}
			if got := lifetime(keep(cl, "absent", get("absent").Context, client.TTL(time.Hour))); got != time.Hour {
				t.Errorf("%s: a new item has the TTL %v, want 1h", bucket, got)
			}
			if got := keep(cl, "touched", beforeTouch).Expires; !got.Equal(touched.Written.Expires) {
				t.Errorf("%s: a touched value expires at %v, want %v", bucket, got, touched.Written.Expires)
			}
			written, err := cl.Put(ctx, bucket, client.NewKey("got", ""), value, client.WithContext(seen["got"]))
			if check(err); !written.Expires.IsZero() {
				t.Errorf("%s: a put that does not keep the TTL expires at %v", bucket, written.Expires)
			}
		}
	})
}

// Release 0.8 rejects a context that has an expiration time, so it must not receive one.
func TestContextOfExpiringValueWaitsForUpgrade(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3, EarlierVersions: map[int]string{2: "0.8.0"}})
		written, err := c.ClientAt(0).Set(t.Context(), "default", client.NewKey("k", ""), nil, client.TTL(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		if format := written.Context.Bytes()[0]; format != 1 {
			t.Errorf("the context has the format %d, want 1", format)
		}
	})
}

// A batch writes one key twice. Its retry succeeds, and its first attempt then reaches the other side of a network
// partition, where a put that must read the TTL cannot succeed.
func TestDelayedBatchKeepsLastWrite(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSplitCluster(t)
		keys := map[string]*pb.ItemKey{"lww": c.keyOnBothSides("lww", "k"), "merge": c.keyOnBothSides("merge", "k")}
		for bucket, k := range keys {
			owners, _ := c.Owners(bucket, k.GetPartitionKey())
			ids, expires := [][]byte{requestID(), requestID()}, time.Now().Add(causal.PromiseLifetime).UnixMilli()
			send := func(node int, attempt pb.Attempt) (*pb.BatchPutResponse, error) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				hour := &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: time.Hour.Milliseconds()}}
				keep := &pb.TimeToLive{Kind: &pb.TimeToLive_None{}, Keep: new(pb.KeepTimeToLive)}
				return c.KV(node).BatchPut(ctx, &pb.BatchPutRequest{
					Bucket: bucket, Options: &pb.WriteOptions{ExpiresMs: expires}, Items: []*pb.BatchPutItem{
						{Key: k, Value: []byte("first"), Ttl: hour, RequestId: ids[0], Attempt: attempt},
						{Key: k, Value: []byte("last"), Ttl: keep, RequestId: ids[1], Attempt: attempt},
					},
				})
			}
			reply, err := send(slices.Max(owners), pb.Attempt_ATTEMPT_RETRY)
			if err != nil || reply.GetResults()[1].GetOk() == nil {
				t.Fatalf("%s: the retry got %v, %v", bucket, reply, err)
			}
			time.Sleep(time.Millisecond)
			_, _ = send(slices.Min(owners), pb.Attempt_ATTEMPT_FIRST) // no client waits for the answer
		}
		c.Heal()
		c.Settle()
		for bucket, k := range keys {
			versions := c.get(0, &pb.GetRequest{Bucket: bucket, Key: k, Options: &pb.ReadOptions{R: levelAll}}).GetVersions()
			if len(versions) != 1 || string(versions[0].GetValue()) != "last" || versions[0].GetExpiresAtMs() == 0 {
				t.Errorf("%s: got %v, want the last value with the TTL of the first", bucket, versions)
			}
		}
	})
}

// The puts of one key in a batch leave the same TTL as single puts would, also beside a member of 0.8.
func TestRepeatedKeyKeepsTTLOfFirstPut(t *testing.T) {
	for name, earlier := range map[string]map[int]string{"upgraded": nil, "beside 0.8": {2: "0.8.0"}} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 3, EarlierVersions: earlier})
				c.createBucket(&pb.Bucket{Name: "lww", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
				cl, ctx := c.ClientAt(0), t.Context()
				set := func(name string, ttl time.Duration) client.Context {
					written, err := cl.Set(ctx, "lww", client.NewKey(name, ""), nil, client.TTL(ttl))
					must(t, err)
					return written.Context
				}
				set("present", 5*time.Hour)
				vanished := set("vanished", 5*time.Hour)
				_, err := cl.Delete(ctx, "lww", client.NewKey("vanished", ""))
				must(t, err)
				for _, tc := range []struct {
					key         string
					first, last client.PutItem
					want        time.Duration
				}{
					{"absent", client.PutItem{TTL: time.Hour}, client.PutItem{TTL: 2 * time.Hour}, time.Hour},
					{"permanent", client.PutItem{}, client.PutItem{TTL: 2 * time.Hour}, 0},
					{"present", client.PutItem{TTL: time.Hour}, client.PutItem{}, 5 * time.Hour},
					{"vanished", client.PutItem{TTL: time.Hour}, client.PutItem{Context: vanished}, time.Hour},
				} {
					k := client.NewKey(tc.key, "")
					tc.first.Key, tc.last.Key, tc.last.Value = k, k, []byte("last")
					outcomes := cl.BatchPut(ctx, "lww", []client.PutItem{tc.first, {Key: k}, tc.last}, client.KeepTTL())
					must(t, outcomes[2].Err)
					var ttl time.Duration
					if expires := outcomes[2].Written.Expires; !expires.IsZero() {
						ttl = time.Until(expires).Round(time.Minute)
					}
					if ttl != tc.want {
						t.Errorf("%s: got the TTL %v, want %v", tc.key, ttl, tc.want)
					}
					// A node of 0.8 would execute the first put if it received a retry, so the others must not skip it.
					if isSkipped := outcomes[0].Written.Dot == outcomes[2].Written.Dot; isSkipped != (earlier == nil) {
						t.Errorf("%s: the first put was skipped: %v", tc.key, isSkipped)
					}
				}
			})
		})
	}
}
