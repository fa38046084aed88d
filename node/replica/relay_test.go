package replica

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport"
)

func writeRequest(size int) *peerpb.PeerRequest {
	return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{State: make([]byte, size)}}}
}

// A write and its relay requests may arrive in any order. The write is dropped after the last
// request has taken it.
func TestRelayOfferAndTakeInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRelayBuffer()
		want, d := writeRequest(10), causal.Digest{1}
		got := make(chan *peerpb.PeerRequest, 2)
		take := func() {
			request, err := r.take(t.Context(), d)
			if err != nil {
				t.Error(err)
			}
			got <- request
		}
		go take()
		synctest.Wait()
		r.tryAdd(d, want, 2)
		if <-got != want {
			t.Error("the early request got the wrong write")
		}
		if r.bufferedBytes != 10 {
			t.Errorf("%d bytes are held for the second", r.bufferedBytes)
		}
		take()
		if <-got != want || r.bufferedBytes != 0 || len(r.entries) != 0 {
			t.Errorf("%d bytes in %d writes are still buffered after the last request", r.bufferedBytes, len(r.entries))
		}
	})
}

// TestRelaysAreBounded checks that unrequested writes expire, and that the buffer stays within its
// byte and entry limits.
func TestRelaysAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRelayBuffer()
		const size = maxRelayBytes / 4
		for i := range 6 {
			r.tryAdd(causal.Digest{byte(i)}, writeRequest(size), 1)
		}
		if r.bufferedBytes != 4*size {
			t.Errorf("%d bytes are held", r.bufferedBytes)
		}
		start := time.Now()
		if _, err := r.take(t.Context(), causal.Digest{5}); err == nil || time.Since(start) != relayTimeout {
			t.Errorf("take of a write that did not fit: %v after %v", err, time.Since(start))
		}
		time.Sleep(time.Millisecond)
		r.tryAdd(causal.Digest{7}, writeRequest(1), 1)
		if r.bufferedBytes != 1 || len(r.entries) != 1 {
			t.Errorf("%d bytes in %d writes are left", r.bufferedBytes, len(r.entries))
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for i := range 2 * maxBufferedRelays {
			_, _ = r.take(ctx, causal.Digest{8, byte(i), byte(i >> 8)}) // returns immediately because ctx is canceled
		}
		if len(r.entries) != maxBufferedRelays || len(r.evictionQueue) != maxBufferedRelays {
			t.Errorf("%d entries await writes, want %d", len(r.entries), maxBufferedRelays)
		}
	})
}

func TestUnrequestedWriteDoesNotBlockRelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRelayBuffer()
		r.tryAdd(causal.Digest{1}, writeRequest(1), 1)
		for i := range 3 * maxBufferedRelays {
			r.tryAdd(causal.Digest{2}, writeRequest(1), 1)
			if _, err := r.take(t.Context(), causal.Digest{2}); err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
		}
		if len(r.evictionQueue) > 2*maxBufferedRelays {
			t.Errorf("the queue has %d entries", len(r.evictionQueue))
		}
	})
}

func TestRelayedCopyNamesCoordinator(t *testing.T) {
	from := transport.Peer{ProcessID: 7}
	if got := relayedCopy(writeRequest(1), from).GetWrite(); got.GetCoordinatorProcess() != from.ProcessID {
		t.Errorf("the relayed write is {%v}", got)
	}
	proposal := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Vote{Vote: &peerpb.VoteItem{}}}
	if got := relayedCopy(proposal, from).GetVote(); got.GetProposerProcess() != from.ProcessID {
		t.Errorf("the relayed proposal is {%v}", got)
	}
}
