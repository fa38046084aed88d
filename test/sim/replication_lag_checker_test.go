package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/memnet"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
)

// healthyLag is the highest replication lag that a healthy cluster may report.
const healthyLag = 5 * time.Second

// lagCluster compares the reported replication lag with the contents of the replicas. Each write
// creates its own item, so a replica has received a write if and only if it has the item.
type lagCluster struct {
	*scriptedCluster
	*switchableTap
	regions []string // of each node
	buckets map[string]*pb.Bucket
	numKeys atomic.Int64
	tally   history.Tally // counts the writes that a bound covers, once for each lost region

	ackedMu sync.Mutex
	acked   []*lagWrite
}

// lagWrite is an acknowledged write.
type lagWrite struct {
	bucket   string
	key      storage.Key
	w        int // at least this many nodes have acknowledged it
	at       time.Time
	survives map[string]bool // the regions whose loss the write was seen to survive
}

// newLagCluster starts a node in each of the given regions, 150 ms apart. Watermark rounds keep their
// default interval, so they cannot account for a low lag.
func newLagCluster(t *testing.T, regions []string, replicas uint32, configure func(*member)) *lagCluster {
	l := &lagCluster{switchableTap: new(switchableTap), regions: regions, buckets: map[string]*pb.Bucket{}}
	l.scriptedCluster = newScriptedClusterOfSize(t, len(regions), 0, l.dispatch, func(c *cluster) {
		for i, m := range c.members {
			m.cfg.Zone = fmt.Sprintf("%s/%d", regions[i], i)
			m.cfg.RepairInterval = 10 * time.Minute
			m.cfg.RequestTimeout = 2 * time.Second
			m.cfg.PeerCompression = false // blockData must not reset the connections that carry polls
			configure(m)
		}
	})
	for name, policy := range map[string]pb.ConflictPolicy{
		"plain":   pb.ConflictPolicy_CONFLICT_POLICY_LWW,
		"linear":  pb.ConflictPolicy_CONFLICT_POLICY_LINEAR,
		"counter": pb.ConflictPolicy_CONFLICT_POLICY_COUNTER,
	} {
		made, err := l.c.admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{
			Bucket: &pb.Bucket{Name: name, N: replicas, Conflict: policy, RpoMs: 60_000},
		})
		l.must(err)
		l.buckets[name] = made.GetBucket()
	}
	l.cutOff("")
	time.Sleep(4 * time.Second)
	return l
}

// cutOff cuts the links of one region, if any, and restores the others.
func (l *lagCluster) cutOff(region string) {
	for i, from := range l.regions {
		for j, to := range l.regions {
			if from != to {
				state := memnet.LinkState{Delay: 75 * time.Millisecond, Cut: from == region || to == region}
				l.c.setLinkState(link{hostID(i), hostID(j)}, state)
			}
		}
	}
}

// blockData fails the matching requests that can carry items. Polls still pass, so only the content
// of the reports can hold the bound back.
func (l *lagCluster) blockData(match func(message) bool) {
	l.set(func(m message) tapAction {
		if m.isReply || m.kind == "Ping" || m.kind == "ListHints" || !match(m) {
			return deliver
		}
		return failRequest
	})
}

func (l *lagCluster) crossesRegions(m message) bool { return l.regions[m.from] != l.regions[m.to] }

var lagWriteKinds = []string{"put", "memory", "relay", "batch", "linear", "counter"}

// write sends a write of the given kind through a node, and records it if it is acknowledged.
func (l *lagCluster) write(via int, kind string) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	newKey := func() *pb.ItemKey { return &pb.ItemKey{PartitionKey: fmt.Append(nil, l.numKeys.Add(1))} }
	options := &pb.WriteOptions{W: replicaCountLevel(1)}
	put := &pb.PutRequest{Bucket: "plain", Key: newKey(), Value: []byte("v"), Options: options}
	switch kind {
	case "batch":
		batch := &pb.BatchPutRequest{Bucket: "plain", Options: options}
		for range 3 {
			batch.Items = append(batch.Items, &pb.BatchPutItem{Key: newKey(), Value: put.Value})
		}
		reply, _ := l.c.kv(via).BatchPut(ctx, batch)
		for i, result := range reply.GetResults() {
			l.record("plain", batch.Items[i].Key, result.GetOk() != nil)
		}
		return
	case "counter":
		_, err := l.c.kv(via).Increment(ctx, &pb.IncrementRequest{
			Bucket: "counter", Key: put.Key, Total: 1, Options: options,
		})
		l.record("counter", put.Key, err == nil)
		return
	case "memory":
		options.Durability = pb.Durability_DURABILITY_MEMORY
	case "relay":
		put.Value = make([]byte, relayedValueBytes)
	case "linear":
		put.Bucket = "linear"
		put.Options = nil
	}
	_, err := l.c.kv(via).Put(ctx, put)
	l.record(put.Bucket, put.Key, err == nil)
}

func (l *lagCluster) record(bucket string, key *pb.ItemKey, acknowledged bool) {
	if acknowledged {
		l.recordAt(bucket, key, 1)
	}
}

// recordAt records a write that w nodes have acknowledged.
func (l *lagCluster) recordAt(bucket string, key *pb.ItemKey, w int) *lagWrite {
	id := l.buckets[bucket].GetId()
	l.ackedMu.Lock()
	defer l.ackedMu.Unlock()
	l.acked = append(l.acked, &lagWrite{
		bucket: bucket, w: w, at: time.Now(), survives: map[string]bool{},
		key: storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, key.PartitionKey)), Partition: key.PartitionKey},
	})
	return l.acked[len(l.acked)-1]
}

// bounds returns, by bucket, the latest bound that any running node reports for the loss of a
// region. It also returns the earliest of all these bounds.
func (l *lagCluster) bounds(lost string) (latest map[string]time.Time, earliest time.Time) {
	latest = map[string]time.Time{}
	earliest = time.Now()
	for i := range l.regions {
		if l.c.runningNode(i) == nil {
			continue
		}
		status, err := l.c.status(i)
		if err != nil || len(status.Replication) == 0 {
			earliest = time.UnixMilli(0)
		}
		for _, lag := range status.GetReplication() {
			if lag.Datacenter != lost || l.buckets[lag.Bucket] == nil {
				continue
			}
			bound := time.UnixMilli(lag.SafeBeforeMs)
			if bound.After(latest[lag.Bucket]) {
				latest[lag.Bucket] = bound
			}
			if bound.Before(earliest) {
				earliest = bound
			}
		}
	}
	return latest, earliest
}

// check fails if the loss of a region would destroy a write that is older than a reported bound. It
// returns the highest reported lag, and the number of writes that the loss would destroy.
func (l *lagCluster) check(lost string) (lag time.Duration, numLost int) {
	bounds, earliest := l.bounds(lost)
	lag = time.Since(earliest)
	epoch := l.currentEpoch()
	l.ackedMu.Lock()
	acked := slices.Clone(l.acked)
	l.ackedMu.Unlock()
	for _, w := range acked {
		covered := w.at.Before(bounds[w.bucket])
		if w.survives[lost] {
			continue
		}
		switch survives, excuse := l.maySurvive(epoch, w, lost); {
		case survives:
			if w.survives[lost] = covered; covered {
				l.tally.Count(excuse, 1)
			}
		case covered:
			l.Fatalf("the loss of %s destroys %s/%s, which was acknowledged %v before the reported bound",
				lost, w.bucket, w.key.Partition, bounds[w.bucket].Sub(w.at))
		default:
			numLost++
		}
	}
	return lag, numLost
}

func (l *lagCluster) currentEpoch() *ring.Epoch {
	for i := range l.regions {
		if l.c.runningNode(i) == nil {
			continue
		}
		if reply, err := l.c.admin(i).Ring(l.Context(), &pb.RingRequest{}); err == nil {
			epoch, err := ring.DecodeEpoch(reply.Epoch)
			l.must(err)
			return epoch
		}
	}
	l.Fatal("no node returns the ring")
	return nil
}

// maySurvive reports whether an owner outside a region has the write, or is down and cannot be read.
func (l *lagCluster) maySurvive(e *ring.Epoch, w *lagWrite, lost string) (survives bool, excuse history.Excuse) {
	group := e.Column(w.key.Bucket, int(l.buckets[w.bucket].GetN()))
	for i, m := range l.c.members {
		if l.regions[i] == lost || !e.IsOwner(e.PartitionOf(ring.Token(w.key.Token)), group, m.id) {
			continue
		}
		if l.c.runningNode(i) == nil {
			survives, excuse = true, "owner down"
		} else if l.state(i, w.key).Live() {
			return true, history.NoExcuse
		}
	}
	return survives, excuse
}

// watch checks the loss of eu and of us once a second, and returns the highest lag.
func (l *lagCluster) watch(seconds int) (highest time.Duration) {
	for range seconds {
		time.Sleep(time.Second)
		for _, region := range []string{"eu", "us"} {
			lag, _ := l.check(region)
			highest = max(highest, lag)
		}
	}
	return highest
}

// awaitHealthyLag fails unless the lag falls well before the next periodic watermark round.
func (l *lagCluster) awaitHealthyLag() {
	l.await("the lag is low", 3*time.Minute, func() error {
		if lag := l.watch(1); lag >= healthyLag {
			status, _ := l.c.status(0)
			return fmt.Errorf("the lag is %v: %v", lag, status.GetReplication())
		}
		return nil
	})
}

// lose destroys a region, and restarts the other nodes after a power failure. It checks all writes
// again, and returns the number that are lost.
func (l *lagCluster) lose(region string) int {
	_, before := l.bounds(region)
	for i := range l.regions {
		l.c.crash(i, 0)
	}
	for i := range l.regions {
		if l.regions[i] != region {
			l.must(l.c.start(i))
		}
	}
	l.await("the survivors report their earlier bound", time.Minute, func() error {
		if _, after := l.bounds(region); after.Before(before) {
			return fmt.Errorf("the bound fell from %v to %v", before, after)
		}
		return nil
	})
	time.Sleep(5 * time.Second)
	l.ackedMu.Lock()
	for _, w := range l.acked {
		clear(w.survives)
	}
	l.ackedMu.Unlock()
	_, numLost := l.check(region)
	return numLost
}
