package integration

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// openRawWatch opens a raw watch stream on one node and reads its first response.
func (c *cluster) openRawWatch(at int, req *pb.WatchRequest) (pb.KV_WatchClient, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), testcluster.DefaultTimeout)
	c.t.Cleanup(cancel)
	stream, err := c.KV(at).Watch(ctx, req)
	if err == nil {
		_, err = stream.Recv()
	}
	return stream, err
}

// drainWatchStream reads a stream to its end and returns the error.
func drainWatchStream(stream pb.KV_WatchClient) error {
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
}

// If a network partition hides writes from a node, the node ends its watches and rejects new ones,
// so that clients switch to a node that sees all writes.
func TestWatchOnAPartitionedNode(t *testing.T) {
	t.Parallel()
	for name, partition := range map[string]func(*cluster){
		"minority":        func(c *cluster) { c.Isolate(2) },
		"one broken link": func(c *cluster) { c.CutLinkBothWays(1, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{
					Nodes: 3, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
				})
				c.setArchiving(true)
				c.waitArchived(2)
				start := time.Now()
				stream, err := c.openRawWatch(2, &pb.WatchRequest{})
				must(t, err)
				partition(c)
				wantReason(t, "a running watch", drainWatchStream(stream), pb.Reason_REASON_NOT_READY)
				_, err = c.openRawWatch(2, &pb.WatchRequest{})
				wantReason(t, "a new watch", err, pb.Reason_REASON_NOT_READY)

				c.put(1, &pb.PutRequest{Key: key("k", ""), Value: []byte("v")})
				w := c.startWatch(c.Client(), "", client.WatchOptions{From: start})
				c.Eventually("a client gets the write from another node", func() bool {
					must(t, w.lastErr())
					return w.values()["k"] == "v"
				})

				c.Heal()
				c.Eventually("the node serves watches again", func() bool {
					_, err := c.openRawWatch(2, &pb.WatchRequest{})
					return err == nil
				})
			})
		})
	}
}

// A watch continues while a member is down. If that member restarts out of reach of the serving
// node, the watch ends before any checkpoint passes the member's new writes.
func TestWatchWhenAMemberRestartsBehindABrokenLink(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 3, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		c.waitArchived(0)
		c.Crash(2)
		c.CutLinkBothWays(0, 2)
		down := c.waitArchived(0)
		stream, err := c.openRawWatch(0, &pb.WatchRequest{FromMs: down.UnixMilli()})
		must(t, err)
		c.waitArchived(0)
		for until := int64(0); until <= down.UnixMilli(); {
			reply, err := stream.Recv()
			must(t, err)
			until = reply.GetUntilMs()
		}

		c.Start(2)
		c.put(2, &pb.PutRequest{Key: key("k", ""), Value: []byte("v")})
		written := time.Now()
		ended := make(chan error, 1)
		go func() {
			for {
				reply, err := stream.Recv()
				if err == nil && reply.GetUntilMs() > written.UnixMilli() {
					err = errors.New("a checkpoint passed the write of n3")
				}
				if err != nil {
					ended <- err
					return
				}
			}
		}()
		c.eventuallyWithWrites("the watch ends", func() bool { return len(ended) > 0 })
		wantReason(t, "the watch", <-ended, pb.Reason_REASON_NOT_READY)
	})
}

// After a bucket is dropped and recreated, a watch can resume from a checkpoint of the new bucket
// but not from one of the old bucket.
func TestWatchOfARecreatedBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		beforeAll := c.waitArchived(0).Add(time.Second)
		c.waitArchived(0)
		cl := c.Client()
		c.createBucket(&pb.Bucket{Name: "b"})
		c.put(0, &pb.PutRequest{Bucket: "b", Key: key("old", ""), Value: []byte("v")})
		early := c.startWatch(cl, "b", client.WatchOptions{From: beforeAll})
		must(t, early.lastErr()) // allowed, because no earlier bucket had this name
		running := c.startWatch(cl, "b", client.WatchOptions{})
		checkpoint := running.checkpoints()[0]

		_, err := c.Admin(0).DropBucket(t.Context(), &pb.DropBucketRequest{Name: "b"})
		must(t, err)
		c.createBucket(&pb.Bucket{Name: "b"})
		created := time.Now()
		c.put(0, &pb.PutRequest{Bucket: "b", Key: key("new", ""), Value: []byte("v")})
		err = c.startWatch(cl, "b", client.WatchOptions{From: checkpoint}).lastErr()
		if !errors.Is(err, client.ErrWatchTooOld) {
			t.Errorf("from a checkpoint of the dropped bucket: %v, want ErrWatchTooOld", err)
		}
		fresh := c.startWatch(cl, "b", client.WatchOptions{From: created})
		must(t, fresh.lastErr())
		for name, w := range map[string]*watchRecorder{
			"from the creation":         fresh,
			"from its first checkpoint": c.startWatch(cl, "b", client.WatchOptions{From: fresh.checkpoints()[0]}),
			"from the beginning":        c.startWatch(cl, "b", client.WatchOptions{Beginning: true}),
		} {
			w.waitCheckpointAfter(time.Now())
			if got, want := w.values(), map[string]string{"new": "v"}; !maps.Equal(got, want) {
				t.Errorf("%s: %v, want %v", name, got, want)
			}
		}
		c.Eventually("the watch of the dropped bucket ends", func() bool { return running.lastErr() != nil })
		if err := running.lastErr(); !errors.Is(err, client.ErrUnknownBucket) {
			t.Errorf("the watch of the dropped bucket ends with %v, want ErrUnknownBucket", err)
		}
	})
}

// A scan of a bucket that is dropped meanwhile fails instead of ending as if it were complete.
func TestScanOfADroppedBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1})
		c.createBucket(&pb.Bucket{Name: "b"})
		value := make([]byte, 1<<20)
		for i := range 32 { // more than flow control lets the node send ahead
			c.put(0, &pb.PutRequest{Bucket: "b", Key: key(numberedName("k", i), ""), Value: value})
		}
		stream, err := c.KV(0).Scan(t.Context(), &pb.ScanRequest{Bucket: "b"})
		must(t, err)
		_, err = stream.Recv()
		must(t, err)
		_, err = c.Admin(0).DropBucket(t.Context(), &pb.DropBucketRequest{Name: "b"})
		must(t, err)
		for err == nil {
			_, err = stream.Recv()
		}
		wantReason(t, "the scan", err, pb.Reason_REASON_UNKNOWN_BUCKET)
	})
}

// The spool of a node whose disk was rolled back lacks its later writes, so a watch reads them from
// the archive.
func TestWatchAfterADiskRollback(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 3, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		c.waitArchived(0)
		c.Stop(1)
		rollBackDisk := c.SnapshotDisk(1)
		c.startAndWaitReady(1)
		c.waitArchived(0) // the first log segments after a restart contain the writes of all nodes
		start := sleepUntilNextSecond()
		c.put(1, &pb.PutRequest{
			Key: key("k", ""), Value: []byte("v"), Options: &pb.WriteOptions{W: consistencyReplicas(3)},
		})
		c.waitArchived(0)
		c.Stop(1)
		rollBackDisk()
		c.startAndWaitReady(1)
		c.Eventually("n2 detects the rollback", func() bool {
			return strings.Contains(c.Log(1), "the data directory is older")
		})
		w := c.startWatch(c.Client(), "", client.WatchOptions{From: start})
		w.waitCheckpointAfter(time.Now())
		if got := w.values()["k"]; got != "v" {
			t.Errorf("the watch shows %q, want the write that n2 coordinated", got)
		}
	})
}
