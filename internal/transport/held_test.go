package transport

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

// largeState is the state that largeReads returns for a key of one byte.
func largeState(key string) []byte { return bytes.Repeat([]byte(key), bulkThresholdBytes) }

// largeReads returns a handler of reads that counts them.
func largeReads(numReads *atomic.Int64) Handler {
	return func(_ context.Context, _ Peer, batch []*Request) {
		for _, r := range batch {
			numReads.Add(1)
			reply := replyTo(r.Message)
			reply.GetRead().State = largeState(string(reply.GetRead().GetState()))
			r.Reply(reply)
		}
	}
}

func TestLargeRepliesAreReadOnce(t *testing.T) {
	var numReads atomic.Int64
	_, p, s := newPoolAndServer(t, largeReads(&numReads), nil)
	const calls = 10
	var wg sync.WaitGroup
	for i := range calls {
		key := fmt.Sprint(i)
		check := func(reply *peerpb.PeerReply, err error) {
			defer wg.Done()
			if err != nil || !bytes.Equal(reply.GetRead().GetState(), largeState(key)) {
				t.Errorf("key %s: wrong reply: %v", key, err)
			}
		}
		wg.Add(1)
		if i%2 == 0 {
			go func() { check(p.Call(t.Context(), peerTwo, readRequest(key))) }()
		} else {
			p.CallAsync(time.Now().Add(time.Minute), peerTwo, readRequest(key), check)
		}
	}
	wg.Wait()
	if n, received := numReads.Load(), p.Stats(false).BytesReceived; n != calls || received >= bulkThresholdBytes {
		t.Errorf("%d calls took %d reads, and %d bytes on the stream of small requests", calls, n, received)
	}
	if n := s.held.heldBytes(); n != 0 {
		t.Errorf("%d bytes are still held", n)
	}
}

func (h *heldReplies) heldBytes() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bytes
}

// A repeated request is executed unless its ticket names a reply that is held for its sender.
func TestRepeatedRequestWithoutHeldReply(t *testing.T) {
	type fixture struct {
		net    *memNet
		pool   *Pool
		server *testServer
		retry  *peerpb.PeerRequest
		reads  *atomic.Int64
	}
	ask := func(t *testing.T, p *Pool, key string) *peerpb.PeerRequest {
		_, err := p.call(t.Context(), peerTwo, readRequest(key), requestClass)
		return bulkRetryRequest(readRequest(key), err)
	}
	for name, c := range map[string]struct {
		change    func(*testing.T, *fixture)
		wantReads int64
	}{
		"held": {change: func(*testing.T, *fixture) { time.Sleep(maxHoldTime - time.Millisecond) }},
		"expired": {wantReads: 1, change: func(t *testing.T, f *fixture) {
			time.Sleep(maxHoldTime + time.Millisecond)
			if n := f.server.held.heldBytes(); n != 0 {
				t.Errorf("%d bytes are still held", n)
			}
		}},
		"evicted": {wantReads: 1, change: func(t *testing.T, f *fixture) {
			for range 4 {
				ask(t, f.pool, "b")
				if n := f.server.held.heldBytes(); n > f.server.held.maxBytes {
					t.Errorf("%d bytes are held", n)
				}
			}
		}},
		"caller without a ticket": {wantReads: 1, change: func(_ *testing.T, f *fixture) { f.retry.Ticket = 0 }},
		"another caller": {wantReads: 1, change: func(t *testing.T, f *fixture) {
			f.pool = NewPool(testOptions(f.net, testIdentity(3)))
			t.Cleanup(f.pool.Close)
		}},
		"restarted server": {wantReads: 1, change: func(t *testing.T, f *fixture) {
			f.server.stop()
			synctest.Wait()
			o := testOptions(f.net, testIdentity(2))
			o.ProcessID = 1 << 40
			t.Cleanup(startServer(f.net, "two", o, largeReads(f.reads)).stop)
			ask(t, f.pool, "b")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fixture{reads: new(atomic.Int64)}
				f.net, f.pool, f.server = newPoolAndServer(t, largeReads(f.reads), func(_, server *Options) {
					server.QueuedReplyBytes = 8 * bulkThresholdBytes
				})
				f.retry = ask(t, f.pool, "a")
				c.change(t, f)
				f.reads.Store(0)
				reply, err := f.pool.CallBulk(t.Context(), peerTwo, f.retry)
				if err != nil || !bytes.Equal(reply.GetRead().GetState(), largeState("a")) {
					t.Fatalf("wrong reply: %v", err)
				}
				if n := f.reads.Load(); n != c.wantReads {
					t.Errorf("the repeated request took %d reads, want %d", n, c.wantReads)
				}
			})
		})
	}
}

func TestBulkRetryWithoutTicket(t *testing.T) {
	refusal := bulkRetryError(1<<20, 7)
	delete(refusal.Metadata, errorMetadataKeyTicket)
	if retry := bulkRetryRequest(readRequest("a"), &PeerError{Err: refusal}); retry.GetRead() == nil || retry.Ticket != 0 {
		t.Errorf("a read is repeated as %v", retry)
	}
	if retry := bulkRetryRequest(writeRequest(1), &PeerError{Err: refusal}); retry != nil {
		t.Errorf("a write is repeated as %v", retry)
	}
}
