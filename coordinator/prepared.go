package coordinator

import (
	"cmp"
	"sync"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

const (
	// maxPreparedBallots and maxPreparedBytes limit the number of cached prepared ballots and the
	// total size of their item states.
	maxPreparedBallots = 1 << 16
	maxPreparedBytes   = 64 << 20
)

// preparedBallot is a ballot that the owners have already promised, with the item's state.
type preparedBallot = register.PreparedBallot[causal.State]

// preparedBallotCache holds each item's prepared ballot, which lets the next Paxos round skip the prepare
// phase. It approximates LRU eviction with two generations: when the young generation reaches half
// of a limit, it replaces the old generation, which is dropped.
type preparedBallotCache struct {
	mu               sync.Mutex
	youngGen, oldGen map[string]*preparedBallot // the two generations, keyed by queueKey(item)
	youngGenBytes    int                        // size of the states in youngGen
}

// take removes and returns an item's prepared ballot, or nil. A ballot must never be used twice.
func (ls *preparedBallotCache) take(key string) *preparedBallot {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ballot, young := ls.youngGen[key]
	if young {
		ls.youngGenBytes -= ballot.Value.Size()
	} else {
		ballot = ls.oldGen[key]
	}
	delete(ls.youngGen, key)
	delete(ls.oldGen, key)
	return ballot
}

// peek returns an item's prepared ballot, or nil. The caller must not propose with it.
func (ls *preparedBallotCache) peek(key string) *preparedBallot {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return cmp.Or(ls.youngGen[key], ls.oldGen[key])
}

// put caches an item's prepared ballot, unless the item's state is too large.
func (ls *preparedBallotCache) put(key string, ballot *preparedBallot) {
	size := ballot.Value.Size()
	if size > maxPreparedBytes/2 {
		return
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.youngGen == nil || len(ls.youngGen) >= maxPreparedBallots/2 || ls.youngGenBytes+size > maxPreparedBytes/2 {
		ls.oldGen, ls.youngGen, ls.youngGenBytes = ls.youngGen, make(map[string]*preparedBallot), 0
	}
	ls.youngGen[key] = ballot
	ls.youngGenBytes += size
}

// cachedBallotReader is an optional extension of LocalReplica.
type cachedBallotReader interface {
	// CachedBallot returns the ballot of the item's cached version, or zero. It must not block.
	CachedBallot(causal.ItemKey) causal.Ballot
}

// isOvertaken reports whether the local replica shows that another coordinator has written the item since
// the ballot was prepared. A proposal would then cost a round trip and a backoff, only to be rejected.
func (c *Coordinator) isOvertaken(item causal.ItemKey, prepared *preparedBallot) bool {
	local, ok := c.localReplica.(cachedBallotReader)
	return ok && local.CachedBallot(item).Compare(prepared.Ballot) > 0
}

// WillPrepare predicts whether this node would coordinate a write to a linearizable item itself, and begin
// with the prepare phase. Such a write reads from a majority before it proposes anything, so it fails
// without effect if no majority is reachable.
func (c *Coordinator) WillPrepare(item causal.ItemKey, group int) bool {
	pl := c.itemPlacement(item, group, nil)
	if pl.selfIndex < 0 || pl.selfIndex >= pl.numOwners || pl.epoch.Joint() || measureOwners(c, pl).farthest != 0 {
		return false
	}
	prepared := c.preparedBallots.peek(queueKey(item))
	return prepared == nil || c.isOvertaken(item, prepared)
}

// ballotGenerator generates increasing Paxos ballots. Each new ballot is higher than every earlier
// one, and higher than every prepared ballot that was passed to observe.
type ballotGenerator struct {
	// proposerID is a random number that distinguishes this coordinator's ballots from others with
	// the same ballot number.
	proposerID uint64

	mu            sync.Mutex
	highestNumber uint64 // highest ballot number generated or observed
}

// next returns a new ballot whose number is at least the given timestamp.
func (b *ballotGenerator) next(now causal.HLC) register.Ballot {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.highestNumber = max(b.highestNumber+1, uint64(now))
	return register.Ballot{Number: b.highestNumber, Actor: b.proposerID}
}

// observe ensures that all later ballots are higher than the given ballot number.
func (b *ballotGenerator) observe(number uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.highestNumber = max(b.highestNumber, number)
}
