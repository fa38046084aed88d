package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

const reusedName = "load-reused"

// maybeAddReuse drops a bucket and creates it again during the longest outage of a plan.
func (p *Plan) maybeAddReuse(rng *rand.Rand) {
	if !p.hasSyncedBucket() || p.Scarcity != nil || p.hasFault(Clone) {
		return
	}
	var longest time.Duration
	for _, f := range p.Faults {
		if (f.Kind == MinorityPartition || f.Kind == Isolate) && f.Duration > longest {
			longest, p.ReuseAt = f.Duration, f.At+between(rng, time.Millisecond, 500*time.Millisecond)
		}
	}
}

// reusedBucket is a bucket with the default settings whose name is used twice.
type reusedBucket struct {
	c   *cluster
	rng *rand.Rand
	// acknowledged holds the keys that were written after the second creation.
	acknowledged []string
}

func newReusedBucket(c *cluster, rng *rand.Rand) (*reusedBucket, error) {
	b := &reusedBucket{c: c, rng: rng}
	return b, b.create(context.Background(), 0)
}

func (b *reusedBucket) create(ctx context.Context, node int) error {
	_, err := b.c.admin(node).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: reusedName}})
	b.c.trace.add(hostID(node), "create %s: %v", reusedName, err)
	return err
}

// drop succeeds too if an earlier attempt has dropped the bucket.
func (b *reusedBucket) drop(ctx context.Context, node int) error {
	_, err := b.c.admin(node).DropBucket(ctx, &pb.DropBucketRequest{Name: reusedName})
	b.c.trace.add(hostID(node), "drop %s: %v", reusedName, err)
	if reasonOf(err) == "UNKNOWN_BUCKET" {
		return nil
	}
	return err
}

// put writes a new item.
func (b *reusedBucket) put(ctx context.Context, node int) error {
	key := fmt.Sprint("item-", b.rng.Uint64())
	_, err := b.c.kv(node).Put(ctx, &pb.PutRequest{Bucket: reusedName, Key: keyOf(history.Key{Partition: key})})
	b.c.trace.add(hostID(node), "put %s in %s: %v", key, reusedName, err)
	if err == nil {
		b.acknowledged = append(b.acknowledged, key)
	}
	return err
}

// repeat calls do with one of the given nodes until it succeeds or ctx ends.
func (b *reusedBucket) repeat(ctx context.Context, nodes []int, do func(context.Context, int) error) {
	for sleep(ctx, 50*time.Millisecond) == nil {
		call, cancel := context.WithTimeout(ctx, time.Second)
		err := do(call, pick(b.rng, nodes...))
		if cancel(); err == nil {
			return
		}
	}
}

// reuse drops and creates the bucket through some nodes, and then writes through all.
func (b *reusedBucket) reuse(ctx context.Context, through []int) {
	b.repeat(ctx, through, b.drop)
	b.repeat(ctx, through, b.create)
	for range 20 {
		b.repeat(ctx, b.c.activeNodes(), b.put)
	}
}

// check returns an error unless the owners have each acknowledged item.
func (b *reusedBucket) check(node int, tally history.Tally) error {
	for _, key := range b.acknowledged {
		tally.Judge(1)
		got, err := b.c.kv(node).Get(context.Background(), &pb.GetRequest{
			Bucket: reusedName, Key: keyOf(history.Key{Partition: key}),
			Options: &pb.ReadOptions{R: replicaCountLevel(3), Mode: quorumMode(true)},
		})
		if len(got.GetVersions()) == 0 {
			return fmt.Errorf("%s was acknowledged after %s was created again, but is missing (error: %v)", key, reusedName, err)
		}
	}
	return nil
}

func (r *run) runReuse(ctx context.Context) {
	if r.reused != nil && sleep(ctx, r.plan.ReuseAt) == nil {
		r.reused.reuse(ctx, r.c.activeNodes())
	}
}

func (r *run) checkReuse() {
	if r.reused == nil {
		return
	}
	tally := r.coverage.Tally(reuseChecker)
	if r.in.disksLost > 0 {
		tally.Count(history.LostDisk, len(r.reused.acknowledged))
	} else if err := r.reused.check(r.in.survivingNodes()[0], tally); err != nil {
		r.violate(reuseChecker, "%v", err)
	}
}
