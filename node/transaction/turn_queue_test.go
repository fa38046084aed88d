package transaction

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

func numberedTicket(n int) ticketID { return ticketID{byte(n), byte(n >> 8)} }

// A ticket has its turn exactly if no earlier ticket shares an item with it.
func TestTurnQueueMatchesReference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q turnQueue
		var order []ticketID
		items := map[ticketID][]uint64{}
		rng := rand.New(rand.NewPCG(1, 2))
		for step := range 2000 {
			if i := rng.IntN(12); i < len(order) {
				q.leave(order[i])
				order = slices.Delete(order, i, i+1)
			} else {
				id := numberedTicket(step)
				items[id] = []uint64{rng.Uint64N(10), rng.Uint64N(10)}
				q.join(id, items[id])
				order = append(order, id)
			}
			taken := map[uint64]bool{}
			for _, id := range order {
				isGranted := false
				select {
				case <-q.tickets[id].granted:
					isGranted = true
				default:
				}
				if want := !taken[items[id][0]] && !taken[items[id][1]]; isGranted != want {
					t.Fatalf("step %d: ticket %x has its turn: %t, want %t", step, id, isGranted, want)
				}
				for _, item := range items[id] {
					taken[item] = true
				}
			}
		}
	})
}

func TestTurnQueueIsBoundedAndAbandonedTicketsExpireTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q turnQueue
		await := func(ticket int, item uint64, want peerpb.TurnReply_State) {
			t.Helper()
			if got := q.await(t.Context(), numberedTicket(ticket), []uint64{item}); got != want {
				t.Fatalf("ticket %d: got %v, want %v", ticket, got, want)
			}
		}
		for i := range maxTickets {
			q.join(numberedTicket(i), []uint64{uint64(i / maxTicketsPerItem)})
			if i == maxTicketsPerItem {
				await(maxTickets, 0, peerpb.TurnReply_STATE_FULL)
			}
		}
		await(maxTickets, maxTickets, peerpb.TurnReply_STATE_GRANTED)
		if len(q.tickets) != maxTickets {
			t.Fatalf("%d tickets are queued, want %d", len(q.tickets), maxTickets)
		}
		const last = maxTicketsPerItem - 1
		await(last, 0, peerpb.TurnReply_STATE_QUEUED)
		time.Sleep(ticketLease - turnPollInterval)
		await(last, 0, peerpb.TurnReply_STATE_GRANTED_AFTER_WAIT)
		time.Sleep(ticketLease)
		synctest.Wait()
		if len(q.tickets)+len(q.byItem) != 0 {
			t.Errorf("%d tickets and %d items remain", len(q.tickets), len(q.byItem))
		}
	})
}

func FuzzParseTicket(f *testing.F) {
	encoded := Ticket{scheduler: [16]byte{1}, id: ticketID{2}}.Encode()
	f.Add(encoded)
	f.Add(encoded[:20])
	f.Add(append([]byte{ticketFormat}, make([]byte, 32)...))
	f.Fuzz(func(t *testing.T, b []byte) {
		if ticket, err := ParseTicket(b); err == nil && !bytes.Equal(ticket.Encode(), b) {
			t.Errorf("%x is encoded again as %x", b, ticket.Encode())
		}
	})
}
