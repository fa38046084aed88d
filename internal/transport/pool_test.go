package transport

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestOutOfOrderReplies(t *testing.T) {
	shuffled := Handler(func(_ context.Context, _ Peer, batch []*Request) {
		for _, i := range rand.Perm(len(batch)) {
			r := batch[i]
			if rand.IntN(4) == 0 {
				go func() { r.Reply(replyTo(r.Message)) }()
				continue
			}
			r.Reply(replyTo(r.Message))
		}
	})
	_, p, _ := newPoolAndServer(t, shuffled, nil)
	var wg sync.WaitGroup
	for i := range 64 {
		wg.Go(func() {
			for j := range 50 {
				key := fmt.Sprintf("%d/%d", i, j)
				reply, err := p.Call(timeoutContext(t, time.Minute), peerTwo, readRequest(key))
				if err != nil || string(reply.GetRead().GetState()) != key {
					t.Errorf("read %s: %v, %v", key, reply, err)
					return
				}
			}
		})
	}
	wg.Wait()
	st := p.Stats(false)
	if st.Requests != 3200 || st.InFlight+st.Queued != 0 || st.OutstandingBytes != 0 || p.Stats(true) != (Stats{}) {
		t.Errorf("stats: %+v", st)
	}
}

func TestRequestSharedAcrossPeers(t *testing.T) {
	n, p, _ := newPoolAndServer(t, echoHandler, nil)
	o := testOptions(n, testIdentity(3))
	three := startServer(n, "three", o, echoHandler)
	defer three.stop()
	req := writeRequest(100)
	var wg sync.WaitGroup
	for _, peer := range []Peer{peerTwo, {ID: NodeID{3}, Addr: "three"}} {
		for range 20 {
			wg.Go(func() {
				if _, err := p.Call(timeoutContext(t, time.Minute), peer, req); err != nil {
					t.Error(err)
				}
			})
		}
	}
	wg.Wait()
	if req.Id != 0 || req.TimeoutUs != 0 {
		t.Error("the caller's request was changed")
	}
}

func TestKilledPeerFailsCallsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started := make(chan struct{}, 1)
		hang := Handler(func(ctx context.Context, _ Peer, batch []*Request) {
			if batch[0].Message.GetPing() != nil {
				echoHandler(ctx, Peer{}, batch)
				return
			}
			started <- struct{}{}
		})
		n, p, _ := newPoolAndServer(t, hang, nil)
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
			t.Fatal(err)
		}
		errs := make(chan error)
		go func() {
			_, err := p.Call(context.Background(), peerTwo, readRequest("x"))
			errs <- err
		}()
		<-started
		begin := time.Now()
		n.kill("two")
		err := <-errs
		var ue *UnreachableError
		if !errors.As(err, &ue) || !ue.Sent {
			t.Fatalf("a call that was sent: %v", err)
		}
		if _, err = p.Call(t.Context(), peerTwo, readRequest("x")); !errors.As(err, &ue) || ue.Sent {
			t.Fatalf("a call after: %v", err)
		}
		if d := time.Since(begin); d > 100*time.Millisecond {
			t.Errorf("took %v", d)
		}
	})
}

func TestCallsToFrozenPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, p, _ := newPoolAndServer(t, echoHandler, func(c, _ *Options) { c.QueueLength, c.StreamInFlight = 16, 8 })
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
			t.Fatal(err)
		}
		n.host("two").freeze()
		var wg sync.WaitGroup
		var mu sync.Mutex
		expired, overloads := 0, 0
		begin := time.Now()
		for range 100 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				_, err := p.Call(ctx, peerTwo, readRequest("x"))
				mu.Lock()
				defer mu.Unlock()
				var oe *OverloadError
				switch {
				case errors.Is(err, context.DeadlineExceeded):
					expired++
				case errors.As(err, &oe):
					overloads++
				default:
					t.Errorf("unexpected: %v", err)
				}
			})
		}
		wg.Wait()
		if d := time.Since(begin); d > 1100*time.Millisecond {
			t.Errorf("calls ended after %v, their deadline was 1 s", d)
		}
		if overloads == 0 || expired < 16 {
			t.Errorf("%d expired, %d shed", expired, overloads)
		}
		if st := p.Stats(false); st.Queued+st.InFlight != 0 || st.OutstandingBytes != 0 ||
			st.Overloads != uint64(overloads) {
			t.Errorf("expired calls were not released: %+v", st)
		}
		time.Sleep(20 * time.Second) // long enough for the keepalive to time out
		if p.Stats(false).Streams != 0 {
			t.Error("keepalive did not break the connection")
		}
		n.host("two").thaw()
		time.Sleep(3 * time.Second)
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
			t.Errorf("after the peer resumed: %v", err)
		}
	})
}

func TestReconnectBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, p, s := newPoolAndServer(t, echoHandler, nil)
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
			t.Fatal(err)
		}
		n.kill("two")
		s.stop()
		synctest.Wait()
		before := n.dialCount()
		for range 1000 { // 10 s in total
			if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err == nil {
				t.Fatal("a dead peer answered")
			}
			time.Sleep(10 * time.Millisecond)
		}
		if d := n.dialCount() - before; d < 5 || d > 20 {
			t.Errorf("%d attempts in 10 s", d)
		}
		so := testOptions(n, testIdentity(2))
		again := startServer(n, "two", so, echoHandler)
		defer again.stop()
		p.ResetBackoff(peerTwo.ID)
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
			t.Errorf("after ResetBackoff: %v", err)
		}
		if st := p.Stats(false); st.Connects != 2 || st.Streams != 1 {
			t.Errorf("stats: %+v", st)
		}
	})
}

func TestNewAddressIsTriedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		p := NewPool(testOptions(n, testIdentity(1)))
		defer p.Close()
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err == nil {
			t.Fatal("a call to an address without a listener succeeded")
		}
		s := startServer(n, "elsewhere", testOptions(n, testIdentity(2)), echoHandler)
		defer s.stop()
		if _, err := p.Call(t.Context(), Peer{ID: peerTwo.ID, Addr: "elsewhere"}, pingRequest()); err != nil {
			t.Error(err)
		}
		// A call with the old address does not disrupt the established stream.
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
			t.Error(err)
		}
	})
}

func TestCloseFailsCallsAndWaits(t *testing.T) {
	hang := Handler(func(ctx context.Context, _ Peer, _ []*Request) { <-ctx.Done() })
	_, p, _ := newPoolAndServer(t, hang, nil)
	errs := make(chan error, 3)
	for range cap(errs) {
		go func() {
			_, err := p.Call(context.Background(), peerTwo, pingRequest())
			errs <- err
		}()
	}
	for p.Stats(false).InFlight < cap(errs) {
		time.Sleep(time.Millisecond)
	}
	p.Close()
	for range cap(errs) {
		if err := <-errs; !errors.Is(err, ErrClosed) {
			t.Errorf("in-flight call: %v", err)
		}
	}
	if _, err := p.Call(t.Context(), peerTwo, pingRequest()); !errors.Is(err, ErrClosed) {
		t.Errorf("a call after: %v", err)
	}
}

func TestCallRejectsUnsendableRequests(t *testing.T) {
	_, p, _ := newPoolAndServer(t, echoHandler, nil)
	var se *RequestTooLargeError
	if _, err := p.Call(t.Context(), peerTwo, writeRequest(MaxMessageBytes)); !errors.As(err, &se) {
		t.Errorf("too large: %v", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	var ee *ExpiredError
	if _, err := p.Call(ctx, peerTwo, pingRequest()); !errors.As(err, &ee) ||
		ee.Sent || !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
	var ue *UnreachableError
	if _, err := p.Call(t.Context(), Peer{Addr: "two"}, pingRequest()); !errors.As(err, &ue) {
		t.Errorf("no id: %v", err)
	}
}
