package coordinator

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// minRepairAge is how old an item's last write must be before a linearizable read repairs the item.
// Until then, the owners probably differ only because the write is still in flight.
const minRepairAge = time.Second

// divergenceDetector compares the owners' answers to a linearizable read, including the answers
// that arrive after the read has returned. It starts a read repair if all owners answer and their
// accepted ballots differ. Hinted handoff is not enough to make owners converge, because a
// coordinator can crash before it stores its hints.
//
// The detector retains no values, so an unresponsive owner does not keep them in memory.
type divergenceDetector struct {
	c         *Coordinator
	item      causal.ItemKey
	group     int // the bucket's replication group
	numOwners int

	mu          sync.Mutex
	numAnswers  int
	firstBallot causal.Ballot // accepted ballot in the first answer
	diverged    bool          // a later answer had a different accepted ballot
	lastWriteAt causal.HLC    // newest timestamp in any answer
}

// observeVote implements voteObserver.
func (d *divergenceDetector) observeVote(_ ring.NodeID, a register.Reply[causal.State], err error) {
	if err != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.numAnswers == 0 {
		d.firstBallot = a.Accepted
	}
	d.numAnswers++
	d.diverged = d.diverged || a.Accepted != d.firstBallot
	d.lastWriteAt = max(d.lastWriteAt, a.Value.MaxHLC(), causal.HLC(a.Accepted.Number))
	if d.numAnswers == d.numOwners && d.diverged &&
		d.c.clock.Peek().Millis()-d.lastWriteAt.Millis() >= minRepairAge.Milliseconds() {
		d.c.startLinearizableRepair(d.item, d.group)
	}
}

// startLinearizableRepair reads an item from all owners in the background. Like any Get, that read
// sends the newest version to the owners that lack it. If the repair fails or exceeds the rate
// limit, it is left to a later read.
func (c *Coordinator) startLinearizableRepair(item causal.ItemKey, group int) {
	if !c.linearRepairs.allow(queueKey(item), time.Now()) || c.beginRequest() != nil {
		return
	}
	defer c.runningWork.Done()
	c.spawn(func() {
		ctx, cancel := context.WithTimeout(c.closeCtx, lateReplyTimeout)
		defer cancel()
		_, _ = c.Get(ctx, GetRequest{
			Item: item, Group: group, R: ring.All, Policy: causal.Linear, Strict: true, Sync: true,
			isBackground: true,
		})
	})
}

// maxRepairsPerWindow is the number of items that a repairLimiter allows in one window.
const maxRepairsPerWindow = 64

// repairLimiter is a fixed-window rate limiter for read repairs. A window lasts lateReplyTimeout, the
// lifetime of a repair, so the limiter also bounds the memory that repairs hold. It allows each item
// once per window. Otherwise, every read would repeat a repair that cannot succeed, for example
// because an owner's disk is full. The zero value is ready for use.
type repairLimiter struct {
	mu           sync.Mutex
	windowEnd    time.Time
	allowedItems map[string]bool // keys of the items allowed in the current window
}

// allow reports whether a repair of the item may start, and counts it if so.
func (l *repairLimiter) allow(key string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !now.Before(l.windowEnd) {
		l.windowEnd, l.allowedItems = now.Add(lateReplyTimeout), make(map[string]bool)
	}
	if l.allowedItems[key] || len(l.allowedItems) == maxRepairsPerWindow {
		return false
	}
	l.allowedItems[key] = true
	return true
}
