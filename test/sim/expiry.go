package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// In a long outage, no watermark round completes, so the nodes discard the values that expire. The
// outage begins while a workload writes and touches values with short TTLs. Some replicas therefore
// discard values whose TTL was extended elsewhere.
const (
	// One in longOutageOneIn of the suitable plans has a long outage.
	longOutageOneIn = 5
	longOutageStart = clientPauseStart - 4*time.Second
	// longOutagePause is the length of the clients' pause. The outage must last until the isolated nodes
	// have discarded the values, about two minutes after these expire.
	longOutagePause = 140 * time.Second
	expiringBucket  = "load-expiring"
)

// maybeAddLongOutage may add the expiry workload, and an outage that lasts through a pause of the clients.
func (p *Plan) maybeAddLongOutage(rng *rand.Rand) {
	if p.RepairInterval == 0 || !p.hasSyncedBucket() || p.hasFault(Clone) || !oneIn(rng, longOutageOneIn) {
		return
	}
	p.Expiry = true
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool {
		return f.Kind == DiskWiped || f.Kind == DiskReverted || f.isCorruption()
	})
	insertIdlePeriod(p, longOutagePause)
	kind, numNodes := pick(rng, MinorityPartition, MinorityPartition, MinorityPartition, Crash), 1
	if kind == MinorityPartition {
		numNodes += rng.IntN(2)
	}
	p.Faults = append(p.Faults, Fault{
		Kind: kind, At: longOutageStart, Duration: clientPauseStart + longOutagePause - longOutageStart,
		Nodes: rng.Perm(p.Nodes)[:numNodes],
	})
	p.reverseLargeClockJumps()
}

// expiringItem is an item that is written once, with its key as the value.
type expiringItem struct {
	key string
	// extended is set if a touch to touchTTL was acknowledged, and shortened if one to a short TTL was sent.
	extended, shortened bool
}

// expiryWorkload writes, touches and reads items with short TTLs.
type expiryWorkload struct {
	items      []*expiringItem
	violations []string
}

func (r *run) openExpiry() error {
	r.expiry = new(expiryWorkload)
	policy := pick(r.plan.rng("expiry policy"), client.ConflictSiblings, client.ConflictLWW, client.ConflictMerge)
	_, _, err := client.Through(r.c.members[0].conn).CreateBucket(context.Background(),
		client.Bucket{Name: expiringBucket, Conflict: policy})
	return err
}

// runExpiry writes and touches items around the start of the outage, and reads them afterward.
func (r *run) runExpiry(ctx context.Context) {
	w, rng := r.expiry, r.plan.rng("expiry")
	if w == nil || sleep(ctx, longOutageStart-6*time.Second) != nil {
		return
	}
	for sleep(ctx, 50*time.Millisecond) == nil {
		kv := pb.NewKVClient(r.c.members[rng.IntN(r.plan.Nodes)].conn)
		call, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		switch elapsed := time.Since(r.log.start); {
		case len(w.items) == 0 || elapsed < longOutageStart && oneIn(rng, 2):
			w.put(call, kv, rng)
		case elapsed < clientPauseStart+4*time.Second:
			w.touch(call, kv, rng, elapsed >= longOutageStart)
		default:
			w.read(call, kv, rng)
			_ = sleep(ctx, 500*time.Millisecond) // the loop ends with ctx
		}
		cancel()
	}
}

func (it *expiringItem) itemKey() *pb.ItemKey { return keyOf(history.Key{Partition: it.key}) }

func ttlOf(d time.Duration) *pb.TimeToLive {
	return &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: d.Milliseconds()}}
}

func (w *expiryWorkload) put(ctx context.Context, kv pb.KVClient, rng *rand.Rand) {
	it := &expiringItem{key: fmt.Sprint("item-", len(w.items))}
	w.items = append(w.items, it)
	_, _ = kv.Put(ctx, &pb.PutRequest{ // a failed put may still take effect
		Bucket: expiringBucket, Key: it.itemKey(), Value: []byte(it.key), Ttl: ttlOf(between(rng, 6*time.Second, 12*time.Second)),
	})
}

func (w *expiryWorkload) touch(ctx context.Context, kv pb.KVClient, rng *rand.Rand, mayExtend bool) {
	it, ttl := pick(rng, w.items...), touchTTL
	if !mayExtend && !oneIn(rng, 4) {
		return // leave most touches to the outage
	}
	if oneIn(rng, 4) {
		ttl, it.shortened = between(rng, time.Second, 5*time.Second), true
	}
	_, err := kv.Touch(ctx, &pb.TouchRequest{
		Bucket: expiringBucket, Key: it.itemKey(), Ttl: ttlOf(ttl),
		Options: &pb.WriteOptions{W: replicaCountLevel(1 + rng.IntN(2))},
	})
	it.extended = it.extended || err == nil && ttl == touchTTL
}

func (w *expiryWorkload) read(ctx context.Context, kv pb.KVClient, rng *rand.Rand) {
	it := pick(rng, w.items...)
	got, _ := kv.Get(ctx, &pb.GetRequest{ // a failed read has no versions to check
		Bucket: expiringBucket, Key: it.itemKey(), Options: &pb.ReadOptions{R: replicaCountLevel(1 + rng.IntN(2))},
	})
	w.checkValues(it, got)
}

func (w *expiryWorkload) checkValues(it *expiringItem, got *pb.GetResponse) {
	for _, v := range got.GetVersions() {
		if string(v.GetValue()) != it.key {
			w.violations = append(w.violations, fmt.Sprintf("%s is live with the value %q", it.key, v.GetValue()))
		}
	}
}

// checkExpiry reads every item through every node. A live item must have its value, and an item whose TTL
// was extended must be live.
func (r *run) checkExpiry() {
	w := r.expiry
	if w == nil {
		return
	}
	for _, at := range r.in.survivingNodes() {
		for _, it := range w.items {
			got, err := r.readFinal(at, &pb.GetRequest{
				Bucket: expiringBucket, Key: it.itemKey(), Options: &pb.ReadOptions{R: replicaCountLevel(3), Mode: quorumMode(true)},
			})
			w.checkValues(it, got)
			mustLive := it.extended && !it.shortened
			if mustLive || len(got.GetVersions()) > 0 {
				r.coverage.Judge(expiryChecker, 1)
			} else {
				r.coverage.Excuse(expiryChecker, "may have expired", 1)
			}
			if err != nil {
				r.addViolation("the last read of %s: %v", it.key, err)
			} else if mustLive && len(got.GetVersions()) == 0 {
				r.addViolation("%s has expired despite an acknowledged touch", it.key)
			}
		}
	}
	for _, v := range w.violations {
		r.addViolation("%s", v)
	}
}
