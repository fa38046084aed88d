package coordinator

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
)

const (
	// maxWaiting is how many changes of one item may wait on a node.
	maxWaiting = 1024
	// maxTogether and maxTogetherBytes are how many changes of an item, and how many bytes of their values, go in one round. The first one always does.
	maxTogether      = 64
	maxTogetherBytes = 1 << 20
)

// waiter is a change that waits for its turn, or for what comes of it.
type waiter struct {
	ctx  context.Context
	req  ChangeRequest
	done func(ChangeResult, error)

	// The rest belongs to the round that the change is in.
	judgement
	dot causal.Dot // drawn for it
	err error      // it could not be judged
	// sent counts the proposals that had it: owners may have accepted any of them. The last one is what was proposed.
	sent       int
	proposed   judgement
	proposedAt causal.Ballot
}

// lines are the items of which changes are under way on this node. One goroutine serves each.
type lines struct {
	mu sync.Mutex
	of map[string]*line
}

// line are the changes of an item that wait for the next round, the oldest first. The mutex of its lines guards it.
type line struct{ waiting []*waiter }

// lineKey names an item in maps.
func lineKey(item causal.ItemKey) string {
	b := make([]byte, 0, 16+len(item.Partition)+len(item.Sort))
	b = binary.BigEndian.AppendUint64(b, item.Bucket)
	b = binary.AppendUvarint(b, uint64(len(item.Partition)))
	return string(append(append(b, item.Partition...), item.Sort...))
}

// join adds a change to the line of its item, unless too many wait there. The first one has to have the line served.
func (ls *lines) join(key string, w *waiter) (l *line, first, ok bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l, served := ls.of[key]
	if !served {
		if ls.of == nil {
			ls.of = make(map[string]*line)
		}
		l = new(line)
		ls.of[key] = l
	}
	if len(l.waiting) >= maxWaiting {
		return l, false, false
	}
	l.waiting = append(l.waiting, w)
	return l, !served, true
}

// next takes the changes that go together in the next round. If there is none the line ends.
func (ls *lines) next(key string, l *line) []*waiter {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	n, bytes := 0, 0
	for _, w := range l.waiting {
		bytes += len(w.req.Write.Value)
		if n == maxTogether || n > 0 && bytes > maxTogetherBytes {
			break
		}
		n++
	}
	if n == 0 {
		delete(ls.of, key)
		return nil
	}
	together := slices.Clone(l.waiting[:n])
	l.waiting = slices.Delete(l.waiting, 0, n)
	return together
}

// leave removes the changes that nobody waits for any more, and says when to look again.
func (ls *lines) leave(l *line, now time.Time) (gone []*waiter, next time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	gone, next = overdue(l.waiting, now)
	l.waiting = without(l.waiting, gone)
	return gone, next
}

// overdue are those whose callers have gone away or have no time left. Next is when to look again.
func overdue(all []*waiter, now time.Time) (gone []*waiter, next time.Time) {
	next = now.Add(lookEvery)
	for _, w := range all {
		if ended(w.ctx, now) != nil {
			gone = append(gone, w)
		} else if deadline, ok := w.ctx.Deadline(); ok && deadline.Before(next) {
			next = deadline
		}
	}
	return gone, next
}

func without(all, gone []*waiter) []*waiter {
	if len(gone) == 0 {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(w *waiter) bool { return slices.Contains(gone, w) })
}
