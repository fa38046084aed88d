package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// delayedWrite is a cluster whose minority has acknowledged a write that a checkpoint has passed.
type delayedWrite struct {
	*cluster
	key        string
	running    *watchRecorder // the feed on n1 that returned the checkpoint
	checkpoint time.Time
}

// newPartitionedCluster returns five nodes, of which n4 and n5 reach only each other and the archive.
// They are the only owners of the key, so no handoff puts it into the log of another node.
func newPartitionedCluster(t *testing.T) *delayedWrite {
	c := newCluster(t, testcluster.Options{Nodes: 5, Configure: newArchiveConfigurer(t)})
	c.setArchiving(true)
	c.createBucket(&pb.Bucket{Name: "b", N: 2})
	c.waitArchived(0)
	d := &delayedWrite{cluster: c, running: c.startWatch(c.Client(), "b", client.WatchOptions{})}
	for i := 0; d.key == ""; i++ {
		owners, _ := c.Owners("b", []byte(numberedName("k", i)))
		if slices.Contains(owners, 3) && slices.Contains(owners, 4) {
			d.key = numberedName("k", i)
		}
	}
	d.partition()
	d.passCheckpoint()
	return d
}

func (d *delayedWrite) partition() {
	for i := range 3 {
		d.CutLinkBothWays(i, 3)
		d.CutLinkBothWays(i, 4)
	}
}

// write makes the write on n5, at the default W of 2.
func (d *delayedWrite) write() {
	d.put(4, &pb.PutRequest{Bucket: "b", Key: key(d.key, ""), Value: []byte("late")})
	d.passCheckpoint()
}

func (d *delayedWrite) passCheckpoint() {
	d.running.waitCheckpointAfter(time.Now().Add(10 * time.Second))
	d.checkpoint = slices.MaxFunc(d.running.checkpoints(), time.Time.Compare)
}

func (d *delayedWrite) resume(at int) *watchRecorder {
	return d.startWatch(d.ClientAt(at), "b", client.WatchOptions{From: d.checkpoint})
}

// healBetweenTicks ends all partitions in the middle of a second. A report that crosses an archiver's tick can
// cause another takeover, which archives the delayed writes again and would hide their loss.
func (c *cluster) healBetweenTicks() {
	sleepUntilNextSecond()
	time.Sleep(300 * time.Millisecond)
	c.Heal()
}

func (d *delayedWrite) heal() {
	d.healBetweenTicks()
	time.Sleep(30 * time.Second)
}

func (d *delayedWrite) wantDelivered(name string, w *watchRecorder) {
	d.t.Helper()
	w.waitCheckpointAfter(time.Now())
	if got := w.values()[d.key]; got != "late" {
		d.t.Errorf("%s shows %q, want the delayed write", name, got)
	}
}

func TestWatchDeliversDelayedWrites(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*delayedWrite){
		"no other fault":         func(*delayedWrite) {},
		"coordinator restarts":   func(d *delayedWrite) { d.Crash(4); d.heal(); d.Start(4) },
		"coordinator stays down": func(d *delayedWrite) { d.Crash(4) },
		"coordinator is removed": func(d *delayedWrite) {
			d.Crash(4)
			d.heal()
			d.applyRingChanges(0, d.ringChange(pb.RingChange_KIND_REMOVE, 4))
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				d := newPartitionedCluster(t)
				d.write()
				during := d.resume(1)
				during.waitCheckpointAfter(time.Now())
				fault(d)
				d.heal()
				d.wantDelivered("the running feed", d.running)
				d.wantDelivered("the feed that resumed during the partition", during)
				d.wantDelivered("the feed that resumed on the majority", d.resume(2))
				d.wantDelivered("the feed that resumed on the minority", d.resume(3))
			})
		})
	}
}

func TestWatchDeliversDelayedWritesAfterAllNodesCrash(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		d := newPartitionedCluster(t)
		d.write()
		d.running.stop()
		for i := range d.Size() {
			d.Crash(i)
		}
		d.Heal()
		for i := range d.Size() {
			d.Start(i)
		}
		d.WaitReady()
		d.wantDelivered("the resumed feed", d.resume(4))
	})
}

// Once the delayed writes are delivered, later checkpoints do not repeat them.
func TestWatchStopsRepeatingDelayedWrites(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		d := newPartitionedCluster(t)
		d.write()
		d.heal()
		d.passCheckpoint()
		w := d.resume(1)
		w.waitCheckpointAfter(time.Now())
		if got, ok := w.values()[d.key]; ok {
			t.Errorf("the feed repeats the value %q", got)
		}
	})
}

// A consumer that starts after a delete has no tombstone by which to recognize the deleted write.
func TestWatchDoesNotReviveDeletedItems(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: newArchiveConfigurer(t)})
		c.setArchiving(true)
		buckets := map[string]pb.ConflictPolicy{
			"lww": pb.ConflictPolicy_CONFLICT_POLICY_LWW, "siblings": pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS,
			"linear": pb.ConflictPolicy_CONFLICT_POLICY_LINEAR,
		}
		for name, policy := range buckets {
			c.createBucket(&pb.Bucket{Name: name, Conflict: policy})
		}
		c.waitArchived(0)
		for name := range buckets {
			_, err := c.ClientAt(2).Set(t.Context(), name, client.NewKey("k", ""), []byte("v"))
			must(t, err)
		}
		c.Isolate(2)
		c.waitArchived(0)
		for name := range buckets {
			_, err := c.ClientAt(0).Delete(t.Context(), name, client.NewKey("k", ""))
			must(t, err)
		}
		c.waitArchived(0)
		from := sleepUntilNextSecond()
		c.waitArchived(0)
		check := func(when string) {
			for name := range buckets {
				w := c.startWatch(c.ClientAt(0), name, client.WatchOptions{From: from})
				w.waitCheckpointAfter(time.Now())
				w.stop()
				if w.seenValues["v"] {
					t.Errorf("%s, the feed of %s has the deleted value", when, name)
				}
			}
		}
		check("during the partition")
		c.Heal()
		c.waitArchived(2)
		check("after the partition")
		time.Sleep(20 * time.Minute)
		check("after the tombstones were purged")
	})
}

// After an hour, the delayed write is no longer in its coordinator's spool.
func TestWatchDeliversDelayedWritesFromTheArchive(t *testing.T) {
	long.Test(t)
	t.Parallel()
	const delay = 65 * time.Minute
	bubble.TestLasting(t, delay, func(t *testing.T) {
		d := newPartitionedCluster(t)
		d.write()
		time.Sleep(delay)
		d.Stop(3) // their reports could cause another takeover
		d.Stop(4)
		d.passCheckpoint()
		d.heal()
		d.Start(3)
		d.Start(4)
		d.WaitReady()
		d.wantDelivered("the running feed", d.running)
		d.wantDelivered("the resumed feed", d.resume(1))
	})
}

// A consumer that keeps resuming on random nodes gets every acknowledged write, even at N = 1.
func TestWatchResumesThroughRandomFaults(t *testing.T) {
	long.Test(t)
	t.Parallel()
	for seed := range 5 {
		t.Run(numberedName("seed", seed), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { resumeThroughFaults(t, rand.New(rand.NewPCG(uint64(seed), 0))) })
		})
	}
}

func resumeThroughFaults(t *testing.T, random *rand.Rand) {
	c := newCluster(t, testcluster.Options{Nodes: 5, Configure: newArchiveConfigurer(t)})
	c.setArchiving(true)
	c.createBucket(&pb.Bucket{Name: "b", N: 1})
	c.waitArchived(0)
	checkpoint, delivered := sleepUntilNextSecond(), map[string]bool{}
	consume := func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+random.IntN(20))*time.Second)
		defer cancel()
		stream, err := c.KV(random.IntN(5)).Watch(ctx, &pb.WatchRequest{Bucket: "b", FromMs: checkpoint.UnixMilli()})
		for err == nil {
			var reply *pb.WatchResponse
			reply, err = stream.Recv()
			for _, change := range reply.GetChanges() {
				delivered[string(change.GetKey().GetPartitionKey())] = true
			}
			checkpoint = time.UnixMilli(max(checkpoint.UnixMilli(), reply.GetUntilMs()))
		}
		<-ctx.Done()
	}
	acknowledged := map[string]time.Time{}
	step := func(number int) {
		var consumer sync.WaitGroup
		defer consumer.Wait()
		consumer.Go(consume)
		for round := range 6 {
			time.Sleep(2 * time.Second)
			for _, i := range c.runningNodes() {
				k := fmt.Sprintf("%s-%d-%d", c.Name(i), number, round)
				if _, err := c.tryPut(i, &pb.PutRequest{Bucket: "b", Key: key(k, ""), RequestId: requestID()}); err == nil {
					acknowledged[k] = time.Now()
				}
			}
		}
	}
	for number := range 15 {
		switch i := random.IntN(5); random.IntN(7) {
		case 0, 1:
			c.healBetweenTicks()
			c.Isolate(i)
		case 2:
			c.CutLink(i, (i+1)%5)
		case 3:
			c.Crash(i)
			consume()
			c.Start(i)
		case 4:
			c.healBetweenTicks()
		}
		step(number)
	}
	c.healBetweenTicks()
	healed := time.Now().Add(time.Minute)
	c.EventuallyWithin(5*time.Minute, "the feed catches up", func() bool { consume(); return checkpoint.After(healed) })
	for k, at := range acknowledged {
		if !delivered[k] {
			t.Errorf("the feed missed %s, written at %v", k, at)
		}
	}
}
