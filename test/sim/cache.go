package sim

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/test/history"
)

// hasLargeItemCache reports whether the item caches admit values of a few hundred bytes.
func (p *Plan) hasLargeItemCache() bool { return p.Seed%4 == 3 }

// fillCache writes more items than one shard of the item cache holds, and overwrites them. The replicas then
// cache only their digests. It stops at the first write that misses an owner.
func (r *run) fillCache() {
	if !r.plan.FillsCache {
		return
	}
	const numItems, valueBytes = 50, 256
	b, rng := r.plan.bucket("last"), r.plan.rng("cache")
	s := &session{
		Session: Session{Bucket: b.Name, Strict: true, W: b.N, Timeout: time.Second, MaxAttempts: 1},
		index:   len(r.plan.Sessions), bucket: b, maxReplicas: r.plan.maxReplicas(b.Name), c: r.c, log: r.log,
		rng: rng, requestIDSource: newSeededReader(rng), lastWriteContext: map[history.Key]causalContext{},
	}
	for i := range 2 * numItems {
		op := s.newPut(history.Key{Bucket: b.Name, Partition: "evicted", Sort: fmt.Sprint(i % numItems)})
		op.Value += strings.Repeat("~", valueBytes)
		if s.write(op, s.lastWriteContext[op.Key]); op.Outcome != history.Done || op.DuringFault {
			return
		}
		if i >= numItems {
			r.checkCachedDigests(op.Key)
		}
	}
}

// checkCachedDigests compares the digest that each node would return with its record. A wrong one rarely shows in a
// history, because the next full read replaces it.
func (r *run) checkCachedDigests(key history.Key) {
	for i := range r.c.members {
		n := r.c.runningNode(i)
		if n == nil {
			continue
		}
		digest, _, _, digestErr := n.Store().StartGetDigest(r.storageKey(key), register.Standing{})
		state, err := n.Store().Get(context.Background(), r.storageKey(key))
		if digestErr != nil || err != nil {
			continue // the node has just crashed
		}
		if r.coverage.Judge(cacheChecker, 1); digest != state.Digest() {
			r.violate(cacheChecker, "%s returns the digest %v for %v, but its record has %v", nodeName(i), digest, key, state.Digest())
		}
	}
}
