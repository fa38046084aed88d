package integration

import (
	"context"
	"crypto/rand"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// newArchiveConfigurer initializes an archive in a temporary directory and returns a function that
// configures a node to use it.
func newArchiveConfigurer(t testing.TB) func(int, *config.Config) {
	t.Helper()
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "key")
	key, err := archive.NewKey(rand.Reader)
	must(t, err)
	must(t, os.WriteFile(file, []byte(key.Text()), 0o600))
	archiveStore, err := store.Open(dir, store.Options{})
	must(t, err)
	_, err = backup.Init(t.Context(), archiveStore, key, rand.Reader)
	must(t, err)
	return func(_ int, c *config.Config) {
		c.Archive, c.ArchiveKey, c.ArchiveInterval = dir, file, 200*time.Millisecond
		c.RequestTimeout = 2 * time.Second // watermark rounds wait out this timeout
	}
}

// withLongRequestTimeout extends the request timeout, because on a busy machine 2 s is too short for large values.
// It suits tests that do not wait for a full backup.
func withLongRequestTimeout(configure func(int, *config.Config)) func(int, *config.Config) {
	return func(i int, c *config.Config) {
		configure(i, c)
		c.RequestTimeout = callTimeout
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) setArchiving(on bool) {
	c.t.Helper()
	_, err := c.Admin(0).SetArchiving(c.t.Context(), &pb.SetArchivingRequest{On: on})
	must(c.t, err)
}

func (c *cluster) describeArchive(at int) *pb.DescribeArchiveResponse {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	resp, err := c.Admin(at).DescribeArchive(ctx, &pb.DescribeArchiveRequest{})
	must(c.t, err)
	return resp
}

// waitArchived waits until the archive covers all writes made before the call. It returns the time of
// the call, truncated to a second.
func (c *cluster) waitArchived(at int) time.Time {
	c.t.Helper()
	now := time.Now()
	latest := now.UnixMilli()
	for i := range c.Size() {
		if n := c.Node(i); n != nil { // after a restart, a node's timestamps lead the wall clock
			latest = max(latest, hooks(n).LatestHLC().Millis())
		}
	}
	c.eventuallyWithWrites("the archive has everything", func() bool { return c.describeArchive(at).GetUntilMs() > latest })
	return now.Truncate(time.Second)
}

// eventuallyWithWrites is Eventually for conditions that depend on archive progress. Idle nodes
// advance the restorable time only once a minute, so it keeps writing short-lived items.
func (c *cluster) eventuallyWithWrites(what string, done func() bool) {
	c.t.Helper()
	var wrote time.Time
	c.Eventually(what, func() bool {
		for i := 0; i < c.Size() && time.Since(wrote) > time.Second; i++ {
			if c.Node(i) != nil {
				wrote = time.Now()
				// Errors are ignored because the write is repeated.
				_, _ = c.tryPut(i, &pb.PutRequest{Key: key("soon", ""), Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: 1}}, RequestId: requestID()})
			}
		}
		return done()
	})
}

// restoreAndWait runs a bucket restore and waits until the bucket is usable on all running nodes.
func (c *cluster) restoreAndWait(at int, req *pb.RestoreBucketRequest) *pb.RestoreBucketResponse {
	c.t.Helper()
	req.Apply = true
	var resp *pb.RestoreBucketResponse
	c.Eventually("the restore begins", func() (done bool) {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		var err error
		if resp, err = c.Admin(at).RestoreBucket(ctx, req); err != nil {
			c.t.Log(err)
			time.Sleep(time.Second)
		}
		return err == nil
	})
	c.Eventually("the bucket is restored", func() bool {
		for i := range c.Size() {
			if b := c.lookUpBucket(i, req.GetTo()); c.Node(i) != nil && (b == nil || b.GetRestoring()) {
				return false
			}
		}
		return true
	})
	return resp
}

// bucketContents scans a bucket and returns the values of all items by partition key.
func (c *cluster) bucketContents(at int, bucket string) map[string][]string {
	c.t.Helper()
	out := map[string][]string{}
	stream, err := c.KV(at).Scan(c.t.Context(), &pb.ScanRequest{Bucket: bucket})
	must(c.t, err)
	for {
		resp, err := stream.Recv()
		if err != nil {
			if err.Error() != "EOF" {
				c.t.Fatal(err)
			}
			return out
		}
		for _, item := range resp.GetItems() {
			out[string(item.GetKey().GetPartitionKey())] = valuesOf(item.GetVersions())
		}
	}
}

func (c *cluster) wantContents(at int, bucket string, want map[string][]string) {
	c.t.Helper()
	if got := c.bucketContents(at, bucket); !maps.EqualFunc(got, want, slices.Equal[[]string]) {
		c.t.Errorf("bucket %s has %d items, want %d:\n%v\n%v", bucket, len(got), len(want), got, want)
	}
}

// TestPointInTimeRestore checks point-in-time restore: items that a bad deploy deleted or overwrote
// are restored into a new bucket with their earlier values.
func TestPointInTimeRestore(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: newArchiveConfigurer(t)})
		c.setArchiving(true)
		c.waitArchived(0) // the first archived second cannot be restored exactly
		c.createBucket(&pb.Bucket{Name: "carts"})
		want := map[string][]string{}
		contexts := map[string][]byte{}
		for i := range 100 {
			k := numberedName("k", i)
			contexts[k] = c.put(i%5, &pb.PutRequest{Bucket: "carts", Key: key(k, ""), Value: []byte(k)}).GetContext()
			want[k] = []string{k}
		}
		for i := range 10 { // siblings
			k := numberedName("k", i)
			c.put(i%5, &pb.PutRequest{Bucket: "carts", Key: key(k, ""), Value: []byte("other")})
			want[k] = []string{k, "other"}
		}
		at := time.Now().Truncate(time.Second).Add(time.Second)
		time.Sleep(time.Until(at) + 100*time.Millisecond)
		for i := range 50 {
			k := numberedName("k", 2*i)
			if i%2 == 0 {
				c.delete(i%5, &pb.DeleteRequest{Bucket: "carts", Key: key(k, "")})
			} else {
				c.put(i%5, &pb.PutRequest{Bucket: "carts", Key: key(k, ""), Value: []byte("bad"), Context: contexts[k]})
			}
		}
		now := c.bucketContents(1, "carts")
		c.waitArchived(2)
		resp := c.restoreAndWait(3, &pb.RestoreBucketRequest{Bucket: "carts", AtMs: at.UnixMilli(), To: "carts-noon"})
		if resp.GetAtMs() != at.UnixMilli() || resp.GetExactMs() != 0 {
			t.Errorf("restored %v", resp)
		}
		c.wantContents(4, "carts-noon", want)
		c.wantContents(4, "carts", now)
	})
}

// TestRestoreIntoAnotherCluster restores the buckets of a lost cluster into one with a different
// size and partition count.
func TestRestoreIntoAnotherCluster(t *testing.T) {
	long.Test(t)
	configure := newArchiveConfigurer(t)
	before := newParallelCluster(t, testcluster.Options{Configure: configure})
	before.setArchiving(true)
	before.waitArchived(0)
	before.createBucket(&pb.Bucket{Name: "last", N: 5, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
	want, last := map[string][]string{}, map[string][]string{}
	for i := range 200 {
		k := numberedName("k", i)
		before.put(i%5, &pb.PutRequest{Key: key(k, ""), Value: []byte(k)})
		before.put(i%5, &pb.PutRequest{Bucket: "last", Key: key(k, ""), Value: []byte("first")})
		before.put(i%5, &pb.PutRequest{Bucket: "last", Key: key(k, ""), Value: []byte(k), Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: 3_600_000}}})
		want[k], last[k] = []string{k}, []string{k}
	}
	before.Eventually("all partitions have a full backup", func() bool {
		_, err := before.Admin(1).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "default", To: "later"})
		return err == nil
	})
	before.waitArchived(1)
	for i := range 5 {
		before.Crash(i)
	}

	after := newCluster(t, testcluster.Options{Nodes: 3, IgnoreUnrelatedGoroutines: true,
		Configure: func(i int, c *config.Config) {
			configure(i, c)
			c.Partitions = 16
		}})
	after.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "default", To: "default"})
	after.wantContents(1, "default", want)
	resp := after.restoreAndWait(1, &pb.RestoreBucketRequest{Bucket: "last", To: "last"})
	if resp.GetBucket().GetN() != 3 || resp.GetCluster() != "test" {
		t.Errorf("restored as %v", resp)
	}
	after.wantContents(2, "last", last)
	for _, v := range after.get(0, &pb.GetRequest{Bucket: "last", Key: key("k0007", "")}).GetVersions() {
		if left := time.Until(time.UnixMilli(v.GetExpiresAtMs())); left < 50*time.Minute || left > 70*time.Minute {
			t.Errorf("an item with a TTL of one hour has %v left", left)
		}
	}
	some := after.restoreAndWait(2, &pb.RestoreBucketRequest{Bucket: "last", To: "some", Prefix: []byte("k001")})
	if got := after.bucketContents(0, "some"); len(got) != 10 {
		t.Errorf("%d items begin with k001: %v, %v", len(got), got, some)
	}
	after.createBucket(&pb.Bucket{Name: "twice", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
	after.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "last", To: "twice", Prefix: []byte("a typo")})
	after.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "last", To: "twice"})
	after.wantContents(1, "twice", last)
	_, err := after.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "last", To: "default", Apply: true})
	wantReason(t, "into a non-empty bucket", err, pb.Reason_REASON_BUCKET_EXISTS)
	_, err = after.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "last", To: "x", AtMs: time.Now().Add(time.Hour).UnixMilli()})
	wantReason(t, "a future time", err, pb.Reason_REASON_ARCHIVE)
	_, err = after.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "nothing", To: "x"})
	wantReason(t, "no such bucket", err, pb.Reason_REASON_UNKNOWN_BUCKET)
}

func TestRestoreRejectsBucketWithUnreachableItems(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: newArchiveConfigurer(t)})
		c.createBucket(&pb.Bucket{Name: "live", N: 1})
		c.put(0, &pb.PutRequest{Bucket: "live", Key: key("k", ""), Value: []byte("v")})
		owners, others := c.Owners("live", []byte("k"))
		c.Stop(owners[0])
		_, err := c.Admin(others[0]).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "default", To: "live"})
		if err == nil || !strings.Contains(err.Error(), "may have items on unreachable nodes") {
			t.Errorf("got %v, want a rejection of the destination", err)
		}
	})
}
