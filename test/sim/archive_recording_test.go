package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/history"
)

// recording is a backup archive written by real nodes, with the client's history of writes as the
// expected contents.
type recording struct {
	backend  *memarchive.Backend
	from, to time.Time
	buckets  []*recordedBucket
}

// recordedBucket is the history of one bucket; a recreated bucket has a new one. The first two
// times bracket its creation or restore, and the last two bracket its drop.
type recordedBucket struct {
	name                                       string
	createStart, createEnd, dropStart, dropEnd time.Time
	restored                                   bool
	writes                                     []recordedWrite
}

// isOpenAt reports whether the bucket certainly accepted requests at a time. b may be nil.
func (b *recordedBucket) isOpenAt(at time.Time) bool {
	return b != nil && b.createEnd.Before(at) && (b.dropStart.IsZero() || !b.dropStart.Before(at))
}

// recordedWrite is an acknowledged put, or a delete if value is empty.
type recordedWrite struct {
	key, value string
	start, end time.Time
}

// expectedContents returns the items expected in a restore of the bucket to time at, and the keys whose
// restored value is unpredictable. Those keys had a write in flight, changed in the last second
// before the drop, or changed between at and exact, the next time that can be restored exactly.
func (b *recordedBucket) expectedContents(at, exact time.Time) (items map[string]string, unsure map[string]bool) {
	items, unsure = map[string]string{}, map[string]bool{}
	for _, w := range b.writes {
		switch {
		case w.end.After(at) && w.start.Before(exact):
			unsure[w.key] = true
		case !w.start.Before(at):
		case !w.end.Before(at), !b.dropEnd.IsZero() && b.dropEnd.Sub(w.end) < time.Second:
			unsure[w.key] = true
		case w.value == "":
			delete(items, w.key)
		default:
			items[w.key] = w.value
		}
	}
	return items, unsure
}

// bucketAt returns the bucket with the given name that may have existed at the given time, or nil.
func (r *recording) bucketAt(name string, at time.Time) *recordedBucket {
	for _, b := range r.buckets {
		if b.name == name && b.createStart.Before(at) && (b.dropEnd.IsZero() || !b.dropEnd.Before(at)) {
			return b
		}
	}
	return nil
}

// recorder runs a workload on a cluster to produce a recording.
type recorder struct {
	*scriptedCluster
	recording
	rng *rand.Rand
}

// recordArchive writes an archive with packs and several full backups, while nodes restart, crash, join and
// are removed, and buckets are restored and recreated. If pause is set, backups are also disabled
// and enabled again while a node is down.
func recordArchive(t *testing.T, seed uint64, pause bool) (out recording) {
	bubble.Test(t, func(t *testing.T) {
		time.Sleep(9 * time.Minute) // nodes write packs at multiples of ten minutes
		r := &recorder{rng: rand.New(rand.NewPCG(seed, 1))}
		r.scriptedCluster = newScriptedClusterOfSize(t, 4, 1, nil, func(c *cluster) {
			for _, m := range c.members {
				m.cfg.BaseInterval = 25 * time.Second
			}
		})
		c := r.c
		o := newOperator(newInjector(c, r.plan, c.trace, r.itemPlacement))
		r.createBucket("old")
		r.writeForSeconds(3)
		r.must((&run{plan: r.plan, c: c}).enableArchive())
		r.from = time.Now()
		r.writeForSeconds(3)
		r.createBucket("new")
		r.createBucket("reused")
		r.writeForSeconds(15)
		c.stop(1)
		r.writeForSeconds(4)
		r.must(c.start(1))
		r.writeForSeconds(8)
		c.crash(2, 50)
		r.writeForSeconds(10)
		r.must(c.start(2))
		r.writeForSeconds(8)
		r.restoreCopy("new", "copy")
		r.must(o.runChange(t.Context(), TopologyChange{Kind: Join}, r.rng))
		r.writeForSeconds(15)
		r.dropBucket("reused")
		r.writeForSeconds(2)
		r.createBucket("reused")
		r.writeForSeconds(8)
		o.in.destroy(3)
		r.writeForSeconds(10)
		if pause {
			r.setArchiving(false)
			r.writeForSeconds(8)
			r.setArchiving(true)
		}
		r.must(o.startRebalance(t.Context(), &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, Node: nodeName(3)}))
		r.writeForSeconds(40)
		r.backend, r.to = c.archive.Clone(), time.Now()
		out = r.recording
	})
	if t.Failed() {
		t.FailNow()
	}
	return out
}

// writeForSeconds writes to random keys through random nodes for some seconds.
func (r *recorder) writeForSeconds(seconds int) {
	for range seconds {
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(1200 * time.Millisecond)))
		for _, b := range r.buckets {
			for i := 0; i < 2 && b.dropEnd.IsZero(); i++ {
				r.writeTo(b)
			}
		}
	}
}

func (r *recorder) writeTo(b *recordedBucket) {
	w := recordedWrite{key: fmt.Sprint("k", r.rng.IntN(60)), start: time.Now()}
	if r.rng.IntN(4) > 0 {
		w.value = fmt.Sprint("v", r.rng.Uint32())
	}
	key := keyOf(history.Key{Partition: w.key})
	r.await("a write succeeds", time.Minute, func() error {
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		running := slices.DeleteFunc(r.c.activeNodes(), func(i int) bool { return r.c.runningNode(i) == nil })
		kv := r.c.kv(pick(r.rng, running...))
		id, err := causal.NewRequestID(time.Now().UnixMilli(), newSeededReader(r.rng))
		r.must(err)
		if w.value == "" {
			_, err = kv.Delete(ctx, &pb.DeleteRequest{Bucket: b.name, Key: key, RequestId: id[:]})
		} else {
			_, err = kv.Put(ctx, &pb.PutRequest{Bucket: b.name, Key: key, Value: []byte(w.value), RequestId: id[:]})
		}
		return err
	})
	w.end = time.Now()
	b.writes = append(b.writes, w)
	time.Sleep(5 * time.Millisecond) // so that timestamps order the writes
}

func (r *recorder) createBucket(name string) {
	b := &recordedBucket{name: name, createStart: time.Now()}
	settings := &pb.Bucket{Name: name, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW}
	_, err := r.c.admin(0).CreateBucket(r.Context(), &pb.CreateBucketRequest{Bucket: settings})
	r.must(err)
	b.createEnd, r.buckets = time.Now(), append(r.buckets, b)
}

func (r *recorder) dropBucket(name string) {
	b := r.bucketAt(name, time.Now())
	b.dropStart = time.Now()
	_, err := r.c.admin(0).DropBucket(r.Context(), &pb.DropBucketRequest{Name: name})
	r.must(err)
	b.dropEnd = time.Now()
}

func (r *recorder) setArchiving(on bool) {
	_, err := r.c.admin(0).SetArchiving(r.Context(), &pb.SetArchivingRequest{On: on})
	r.must(err)
}

// restoreCopy restores a bucket under a new name in the recorded cluster. The restored items do not
// appear in the archive's log segments.
func (r *recorder) restoreCopy(from, to string) {
	b := &recordedBucket{name: to, createStart: time.Now(), restored: true}
	plan, err := r.c.admin(0).RestoreBucket(r.Context(), &pb.RestoreBucketRequest{Bucket: from, To: to, Apply: true})
	r.must(err)
	if problem := r.awaitRestore(to); problem != "" {
		r.Fatal(problem)
	}
	at := time.UnixMilli(plan.GetAtMs())
	items, unsure := r.bucketAt(from, at).expectedContents(at, time.UnixMilli(plan.GetExactMs()))
	for key := range unsure { // as if a write to the copy stayed in flight
		b.writes = append(b.writes, recordedWrite{key, "", b.createStart, b.createStart.Add(time.Hour)})
	}
	for key, value := range items {
		b.writes = append(b.writes, recordedWrite{key, value, b.createStart, b.createStart})
	}
	b.createEnd, r.buckets = time.Now(), append(r.buckets, b)
}

// awaitRestore waits for a bucket's restore to end. It returns "" on success, or the reported
// problem if the archive is incomplete.
func (r *scriptedCluster) awaitRestore(bucket string) (problem string) {
	r.await("the restore ends", time.Minute, func() error {
		a, err := r.c.admin(0).DescribeArchive(r.Context(), &pb.DescribeArchiveRequest{})
		r.must(err)
		for _, p := range a.GetRestores() {
			if p.GetBucket() == bucket && !p.GetIncomplete() {
				return fmt.Errorf("in progress: %v", p)
			} else if p.GetBucket() == bucket {
				problem = p.GetProblem()
			}
		}
		return nil
	})
	return problem
}
