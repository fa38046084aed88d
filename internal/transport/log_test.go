package transport

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/internal/peerpb"
)

// During the handshake, each node learns which write-ahead log position its peer has recorded for
// it. After that, every frame carries the sender's current position.
func TestLogPositionsAreReported(t *testing.T) {
	vote := func(kind peerpb.VoteKind) *peerpb.PeerRequest {
		return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Vote{Vote: &peerpb.VoteItem{Kind: kind}}}
	}
	for _, durableReq := range []*peerpb.PeerRequest{
		writeRequest(1), vote(peerpb.VoteKind_VOTE_KIND_PREPARE), vote(peerpb.VoteKind_VOTE_KIND_ACCEPT),
	} {
		// Use fake time so that a slow machine cannot cause timeouts.
		synctest.Test(t, func(t *testing.T) { testLogPositionsAreReported(t, durableReq) })
	}
}

func testLogPositionsAreReported(t *testing.T, durableReq *peerpb.PeerRequest) {
	events := make(chan string, 8)
	configure := func(o *Options, process uint64, position *atomic.Uint64) {
		o.ProcessID, fakeNodeOf(o).localPosition = process, position.Load
		fakeNodeOf(o).recordedPeerLog = func(id NodeID) *peerpb.RememberedLog {
			return &peerpb.RememberedLog{Process: uint64(id[0]), Acknowledged: process * 10, Earlier: 5}
		}
		fakeNodeOf(o).onHello = func(id NodeID, of uint64, r *peerpb.RememberedLog) {
			events <- fmt.Sprintf("%d greets as %d and remembers %d, %d, %d",
				id[0], of, r.GetProcess(), r.GetAcknowledged(), r.GetEarlier())
		}
		fakeNodeOf(o).onPeerPosition = func(id NodeID, of, at uint64) {
			events <- fmt.Sprintf("%d as %d is at %d", id[0], of, at)
		}
	}
	var one, two atomic.Uint64
	one.Store(100)
	two.Store(200)
	expect := func(wants ...string) {
		t.Helper()
		for _, want := range wants {
			if got := <-events; got != want {
				t.Errorf("got event %q, want %q", got, want)
			}
		}
	}
	answer := Handler(func(ctx context.Context, from Peer, batch []*Request) {
		for _, r := range batch {
			if r.Message.GetPing() == nil {
				two.Store(201) // the server syncs the write before it replies
				one.Store(101) // meanwhile the caller syncs its own copy
			}
			if r.Message.GetVote() != nil { // the first reply wins, so the default reply below is ignored
				r.Reply(&peerpb.PeerReply{Body: &peerpb.PeerReply_Vote{Vote: &peerpb.VoteItemReply{}}})
			}
		}
		echoHandler(ctx, from, batch)
	})
	_, p, _ := newPoolAndServer(t, answer, func(c, s *Options) { configure(c, 11, &one); configure(s, 22, &two) })
	call := func(req *peerpb.PeerRequest) {
		t.Helper()
		if _, err := p.Call(t.Context(), peerTwo, req); err != nil {
			t.Fatal(err)
		}
	}
	call(pingRequest())
	expect("1 greets as 11 and remembers 2, 110, 5", "2 greets as 22 and remembers 1, 220, 5", "1 as 11 is at 100", "2 as 22 is at 200")
	call(pingRequest()) // no position has changed
	call(durableReq)
	expect("2 as 22 is at 201", "1 as 11 is at 101") // reported without a further request
	if len(events) > 0 {
		t.Errorf("unexpected event %q", <-events)
	}
}
