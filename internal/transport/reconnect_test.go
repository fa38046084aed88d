package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Reconnecting under load does not fail any call.
func TestReconnectUnderLoad(t *testing.T) {
	n, p, _ := newPoolAndServer(t, echoHandler, nil)
	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	var calls atomic.Int64
	for i := range 16 {
		callers.Go(func() {
			for ctx.Err() == nil {
				call := p.Call
				if i%4 == 0 {
					call = p.CallBulk
				}
				if _, err := call(timeoutContext(t, time.Minute), peerTwo, readRequest("x")); err != nil {
					t.Error(err)
					return
				}
				calls.Add(1)
			}
		})
	}
	const rounds = 20
	for range rounds {
		for seen := calls.Load(); calls.Load() < seen+100 && !t.Failed(); {
			time.Sleep(time.Millisecond)
		}
		p.Reconnect(t.Context())
	}
	stop()
	callers.Wait()
	if st, bulk := p.Stats(false), p.Stats(true); st.Connects != rounds+1 || bulk.Connects != rounds+1 || st.Streams != 1 {
		t.Errorf("%d and %d connections were made, %d by the network", st.Connects, bulk.Connects, n.dialCount())
	}
}

// An in-flight call finishes on its original connection, which is then closed. If reconnecting
// fails, the old connection is kept.
func TestReconnectWaitsForCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := Handler(func(_ context.Context, _ Peer, batch []*Request) {
			time.Sleep(5 * time.Second)
			for _, r := range batch {
				r.Reply(replyTo(r.Message))
			}
		})
		var ended atomic.Int64
		n, p, s := newPoolAndServer(t, slow, nil)
		done := make(chan error)
		go func() {
			_, err := p.Call(context.Background(), peerTwo, readRequest("x"))
			ended.Add(1)
			done <- err
		}()
		time.Sleep(time.Second)
		p.Reconnect(t.Context())
		time.Sleep(time.Second)
		if open := s.Stats().Streams; open != 2 || ended.Load() != 0 {
			t.Errorf("%d streams while a call is in flight, and %d calls have ended", open, ended.Load())
		}
		if err := <-done; err != nil {
			t.Errorf("in-flight call: %v", err)
		}
		time.Sleep(time.Second)
		if open := s.Stats().Streams; open != 1 {
			t.Errorf("%d streams after it", open)
		}

		n.mu.Lock()
		host := n.hosts["two"]
		delete(n.hosts, "two") // refuse new connections but keep the established ones
		n.mu.Unlock()
		p.Reconnect(t.Context())
		if _, err := p.Call(t.Context(), peerTwo, readRequest("x")); err != nil {
			t.Errorf("call on the established connection: %v", err)
		}
		n.mu.Lock()
		n.hosts["two"] = host
		n.mu.Unlock()
	})
}
