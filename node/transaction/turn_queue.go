package transaction

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

const (
	// maxTickets limits a scheduler's tickets. Each waiting ticket occupies a peer request, so the
	// limit is well below the number of requests that one peer stream can have in flight.
	maxTickets = 2048
	// maxTicketsPerItem keeps one item from using all tickets.
	maxTicketsPerItem = 256
	// turnPollInterval is how long the scheduler holds a request for a turn before it answers that
	// the ticket is still queued. Polling lets each side notice that the other has failed.
	turnPollInterval = time.Second
	// ticketLease is how long a ticket lasts after the last request for it. The next transaction
	// then gets its turn at about the time when it may abort a stalled attempt.
	ticketLease = attemptOverdueAfter
)

type ticketID [16]byte

// turnQueue is the scheduler's state: a FIFO queue for each item. A ticket joins the queues of all its
// items at once, so waits cannot form a cycle. The zero value is ready for use.
type turnQueue struct {
	mu      sync.Mutex
	tickets map[ticketID]*queuedTicket
	byItem  map[uint64][]*queuedTicket
}

type queuedTicket struct {
	items      []uint64
	numBlocked int // number of queues in which another ticket is ahead
	hadToWait  bool
	granted    chan struct{} // closed when numBlocked reaches 0
	expiry     *time.Timer
}

// await queues a ticket unless it is queued already, and waits up to turnPollInterval for its turn.
func (q *turnQueue) await(ctx context.Context, id ticketID, items []uint64) peerpb.TurnReply_State {
	t, state := q.join(id, items)
	if t == nil {
		return state
	}
	defer t.expiry.Reset(ticketLease)
	select {
	case <-t.granted:
		if t.hadToWait {
			return peerpb.TurnReply_STATE_GRANTED_AFTER_WAIT
		}
		return peerpb.TurnReply_STATE_GRANTED
	case <-time.After(turnPollInterval):
	case <-ctx.Done():
	}
	return peerpb.TurnReply_STATE_QUEUED
}

// join returns the queued ticket. If there is no room for it, join returns nil and the answer.
func (q *turnQueue) join(id ticketID, items []uint64) (*queuedTicket, peerpb.TurnReply_State) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if t := q.tickets[id]; t != nil {
		t.expiry.Reset(ticketLease)
		return t, peerpb.TurnReply_STATE_QUEUED
	}
	longest := 0
	for _, item := range items {
		longest = max(longest, len(q.byItem[item]))
	}
	isFull := len(q.tickets) >= maxTickets || longest >= maxTicketsPerItem
	switch {
	case isFull && longest == 0: // contention on other items must not block this transaction
		return nil, peerpb.TurnReply_STATE_GRANTED
	case isFull:
		return nil, peerpb.TurnReply_STATE_FULL
	}
	return q.addLocked(id, items), peerpb.TurnReply_STATE_QUEUED
}

func (q *turnQueue) addLocked(id ticketID, items []uint64) *queuedTicket {
	if q.tickets == nil {
		q.tickets = map[ticketID]*queuedTicket{}
		q.byItem = map[uint64][]*queuedTicket{}
	}
	t := &queuedTicket{
		items:   slices.Compact(slices.Sorted(slices.Values(items))), // hashes can collide
		granted: make(chan struct{}),
		expiry:  time.AfterFunc(ticketLease, func() { q.leave(id) }),
	}
	for _, item := range t.items {
		if len(q.byItem[item]) > 0 {
			t.numBlocked++
		}
		q.byItem[item] = append(q.byItem[item], t)
	}
	t.hadToWait = t.numBlocked > 0
	if !t.hadToWait {
		close(t.granted)
	}
	q.tickets[id] = t
	return t
}

// leave removes a ticket, if it exists, and grants the turns that it blocked.
func (q *turnQueue) leave(id ticketID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := q.tickets[id]
	if t == nil {
		return
	}
	t.expiry.Stop()
	delete(q.tickets, id)
	for _, item := range t.items {
		position := slices.Index(q.byItem[item], t)
		rest := slices.Delete(q.byItem[item], position, position+1)
		if len(rest) == 0 {
			delete(q.byItem, item)
			continue
		}
		q.byItem[item] = rest
		if position > 0 {
			continue
		}
		rest[0].numBlocked--
		if rest[0].numBlocked == 0 {
			close(rest[0].granted)
		}
	}
}
