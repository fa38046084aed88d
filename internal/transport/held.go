package transport

import (
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

// The size of a read's reply is known only after the read. A large reply must not use the stream of
// small requests, so the server holds it and sends a ticket instead. The caller repeats the request on the
// bulk stream with that ticket, and the server answers without reading again. To the caller, the reply is
// the same as one that the network has delayed.
//
// A held reply is only an optimization. If it is gone, the server executes the repeated request.

// maxHoldTime is how long a reply waits for its caller, who may have given up. It allows for opening
// the bulk connection from a distant datacenter.
const maxHoldTime = 2 * time.Second

// heldReplies holds a server's large replies until their callers collect them.
type heldReplies struct {
	maxBytes int // a larger reply is held only alone

	mu      sync.Mutex
	replies []heldReply // oldest first
	bytes   int
	// lastTicket starts at the random process ID, so that the ticket of an earlier process matches nothing.
	lastTicket uint64
}

type heldReply struct {
	ticket uint64
	caller NodeID
	reply  *peerpb.PeerReply
	size   int
	expiry *time.Timer
}

// hold keeps a reply for at most the given time, and returns its ticket. It makes room by dropping the
// oldest replies, which are the most likely to be abandoned.
func (h *heldReplies) hold(caller NodeID, reply *peerpb.PeerReply, size int, lifetime time.Duration) (ticket uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.replies) > 0 && h.bytes+size > h.maxBytes {
		h.remove(0)
	}
	h.lastTicket++
	ticket = h.lastTicket
	expiry := time.AfterFunc(lifetime, func() { h.take(caller, ticket) })
	h.replies = append(h.replies, heldReply{ticket: ticket, caller: caller, reply: reply, size: size, expiry: expiry})
	h.bytes += size
	return ticket
}

// take removes and returns the caller's reply with the given ticket, or nil if it is not held.
func (h *heldReplies) take(caller NodeID, ticket uint64) *peerpb.PeerReply {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.replies, func(r heldReply) bool { return r.ticket == ticket && r.caller == caller })
	if i < 0 {
		return nil
	}
	reply := h.replies[i].reply
	h.remove(i)
	return reply
}

// clear drops all replies.
func (h *heldReplies) clear() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.replies) > 0 {
		h.remove(0)
	}
}

// remove drops the reply at index i. The caller must hold h.mu.
func (h *heldReplies) remove(i int) {
	h.replies[i].expiry.Stop()
	h.bytes -= h.replies[i].size
	h.replies = slices.Delete(h.replies, i, i+1)
}

// holdReply holds the reply to r, and returns the error that redirects the caller to the bulk stream.
func (rs *responder) holdReply(r *Request, size int) *peerpb.PeerError {
	reply := &peerpb.PeerReply{Error: r.reply.Error, Body: r.reply.Body}
	ticket := rs.server.held.hold(rs.from.ID, reply, size, min(maxHoldTime, time.Until(r.deadline)))
	return bulkRetryError(size, ticket)
}

// sendHeldReply answers r with the reply that its ticket names, and reports whether there was one.
func (rs *responder) sendHeldReply(r *Request) bool {
	if r.Message.Ticket == 0 {
		return false
	}
	reply := rs.server.held.take(rs.from.ID, r.Message.Ticket)
	if reply == nil {
		return false
	}
	r.Reply(reply)
	return true
}
