package transport

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

// reasonOf returns the reason of a *PeerError, or the text of any other error.
func reasonOf(err error) string {
	if pe := (*PeerError)(nil); errors.As(err, &pe) {
		return pe.Err.Reason
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

func TestDeadlinePropagates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		left := make(chan time.Duration, 1)
		ended := make(chan error, 1)
		h := Handler(func(_ context.Context, _ Peer, batch []*Request) {
			r := batch[0]
			left <- time.Until(r.deadline)
			<-r.Context().Done()
			ended <- r.Context().Err()
			r.Reply(replyTo(r.Message)) // too late: dropped
		})
		_, p, s := newPoolAndServer(t, h, nil)
		ctx, cancel := context.WithTimeout(t.Context(), 700*time.Millisecond)
		defer cancel()
		_, err := p.Call(ctx, peerTwo, readRequest("x"))
		var ee *ExpiredError
		if !errors.As(err, &ee) || !ee.Sent || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("caller: %v", err)
		}
		if d := <-left; d < 600*time.Millisecond || d > 700*time.Millisecond {
			t.Errorf("%v were left", d)
		}
		if err := <-ended; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("request's context: %v", err)
		}
		synctest.Wait()
		if st := s.Server.Stats(); st.Expired != 1 || st.InFlight != 0 {
			t.Errorf("stats: %+v", st)
		}
	})
}

func TestExpiredRequestsAreSkipped(t *testing.T) {
	begun := 0
	s := NewServer(testOptions(newMemNet(), testIdentity(2)), func(*Request) bool { return false },
		Handler(func(_ context.Context, _ Peer, batch []*Request) {
			begun += len(batch)
		}))
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	a := &responder{server: s, opts: &s.opts, ctx: ctx, cancel: cancel}
	var batch []*Request
	for i := range 10 {
		if !a.reserveSlot(1) {
			t.Fatal("reserveSlot failed")
		}
		deadline := time.Now().Add(time.Hour)
		if i%2 == 0 {
			deadline = time.Now().Add(-time.Microsecond)
		}
		batch = append(batch, &Request{Message: pingRequest(), responder: a, size: 1, deadline: deadline})
	}
	a.handle(batch)
	if st := s.Stats(); begun != 5 || st.Expired != 5 || st.InFlight != 5 || st.InFlightBytes != 5 {
		t.Errorf("%d begun, %+v", begun, st)
	}
}

func TestSlowHandlerDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := Handler(func(ctx context.Context, from Peer, batch []*Request) {
			if batch[0].Message.GetRead() != nil {
				time.Sleep(5 * time.Second)
			}
			echoHandler(ctx, from, batch)
		})
		_, p, _ := newPoolAndServer(t, slow, nil)
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := p.Call(t.Context(), peerTwo, readRequest("slow")); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		begin := time.Now()
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil || time.Since(begin) > time.Second {
			t.Errorf("a quick one took %v: %v", time.Since(begin), err)
		}
		wg.Wait()
	})
}

func TestServerLoadShedding(t *testing.T) {
	for name, change := range map[string]func(c, s *Options){
		"per-stream limit":  func(_, s *Options) { s.StreamInFlight = 4 },
		"server-wide limit": func(_, s *Options) { s.ServerInFlight = 4 },
		"byte limit":        func(_, s *Options) { s.ServerBytes = 1024 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				release := make(chan struct{})
				h := Handler(func(ctx context.Context, from Peer, batch []*Request) {
					<-release
					echoHandler(ctx, from, batch)
				})
				_, p, s := newPoolAndServer(t, h, change)
				var wg sync.WaitGroup
				var mu sync.Mutex
				got := map[string]int{}
				for range 50 {
					wg.Go(func() {
						_, err := p.Call(t.Context(), peerTwo, writeRequest(200))
						mu.Lock()
						defer mu.Unlock()
						got[reasonOf(err)]++
					})
				}
				synctest.Wait() // shed requests are answered while the others are blocked
				mu.Lock()
				if got["OVERLOADED"] < 45 || len(got) != 1 {
					t.Errorf("answers before the release: %v", got)
				}
				mu.Unlock()
				close(release)
				wg.Wait()
				synctest.Wait() // slots are released after the replies are sent
				if got[""] == 0 || got[""]+got["OVERLOADED"] != 50 {
					t.Errorf("answers: %v", got)
				}
				if st := s.Server.Stats(); st.InFlight != 0 || st.InFlightBytes != 0 ||
					st.Overloads != uint64(got["OVERLOADED"]) {
					t.Errorf("stats: %+v", st)
				}
			})
		})
	}
}

func TestLargeRequestsAndRepliesTakeTheBulkStream(t *testing.T) {
	const large = 1 << 20
	h := Handler(func(ctx context.Context, from Peer, batch []*Request) {
		for _, r := range batch {
			reply := replyTo(r.Message)
			if r.Message.GetRead() != nil {
				reply.GetRead().State = make([]byte, large)
			}
			r.Reply(reply)
		}
	})
	_, p, _ := newPoolAndServer(t, h, nil)
	if _, err := p.Call(t.Context(), peerTwo, writeRequest(large)); err != nil {
		t.Fatal(err)
	}
	if requests, bulk := p.Stats(false), p.Stats(true); requests.Requests != 0 || bulk.Requests != 1 {
		t.Errorf("a large write: %+v, %+v", requests, bulk)
	}
	reply, err := p.Call(t.Context(), peerTwo, readRequest("x"))
	if err != nil || len(reply.GetRead().GetState()) != large {
		t.Fatalf("a large read: %v", err)
	}
	if requests, bulk := p.Stats(false), p.Stats(true); requests.Requests != 1 || bulk.Requests != 2 {
		t.Errorf("a large read: %+v, %+v", requests, bulk)
	}
}

// Bulk calls use a separate connection, so other requests proceed while they are blocked.
func TestBulkDoesNotBlockOtherRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		h := Handler(func(ctx context.Context, from Peer, batch []*Request) {
			if batch[0].Message.GetWrite() != nil {
				<-stuck
			}
			echoHandler(ctx, from, batch)
		})
		n, p, _ := newPoolAndServer(t, h, func(_, s *Options) { s.ServerInFlight = 16 })
		var wg sync.WaitGroup
		for range 6 {
			wg.Go(func() {
				if _, err := p.CallBulk(t.Context(), peerTwo, writeRequest(1<<20)); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		for range 20 {
			if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
				t.Error(err)
			}
		}
		if n.dialCount() != 2 {
			t.Errorf("%d connections", n.dialCount())
		}
		close(stuck)
		wg.Wait()
	})
}

func TestClockOffset(t *testing.T) {
	ahead := errors.New("an hour ahead")
	refuse := func(uint64) error { return ahead }
	t.Run("of a request", func(t *testing.T) {
		_, p, _ := newPoolAndServer(t, echoHandler, func(_, s *Options) { fakeNodeOf(s).observeHLC = refuse })
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); reasonOf(err) != "CLOCK_OFFSET" {
			t.Error(err)
		}
	})
	t.Run("of a reply", func(t *testing.T) {
		_, p, _ := newPoolAndServer(t, echoHandler, func(c, _ *Options) { fakeNodeOf(c).observeHLC = refuse })
		var ce *ClockError
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); !errors.As(err, &ce) || !errors.Is(err, ahead) {
			t.Error(err)
		}
	})
	t.Run("frames carry it", func(t *testing.T) {
		seen := make(chan uint64, 2)
		_, p, _ := newPoolAndServer(t, echoHandler, func(c, s *Options) {
			fakeNodeOf(c).hlc = func() uint64 { return 11 }
			fakeNodeOf(s).hlc = func() uint64 { return 22 }
			note := func(h uint64) error { seen <- h; return nil }
			fakeNodeOf(c).observeHLC, fakeNodeOf(s).observeHLC = note, note
		})
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
			t.Fatal(err)
		}
		if a, b := <-seen, <-seen; a != 11 || b != 22 {
			t.Errorf("seen %d and %d", a, b)
		}
	})
}

func TestReplyOfAnotherKindIsAnError(t *testing.T) {
	h := Handler(func(_ context.Context, _ Peer, batch []*Request) {
		batch[0].Reply(&peerpb.PeerReply{Body: &peerpb.PeerReply_Write{}})
		batch[0].Reply(replyTo(batch[0].Message)) // a second reply is ignored
	})
	_, p, _ := newPoolAndServer(t, h, nil)
	if _, err := p.Call(t.Context(), peerTwo, pingRequest()); reasonOf(err) != "INTERNAL" {
		t.Error(err)
	}
}

func TestServerCloseDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started := make(chan struct{})
		h := Handler(func(ctx context.Context, from Peer, batch []*Request) {
			if batch[0].Message.GetRead() != nil {
				close(started)
				time.Sleep(2 * time.Second)
			}
			echoHandler(ctx, from, batch)
		})
		_, p, s := newPoolAndServer(t, h, nil)
		errs := make(chan error, 1)
		go func() {
			_, err := p.Call(context.Background(), peerTwo, readRequest("slow"))
			errs <- err
		}()
		<-started
		closed := make(chan error, 1)
		go func() { closed <- s.Close(context.Background()) }()
		synctest.Wait()
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); reasonOf(err) != "NOT_READY" {
			t.Errorf("a call while it drains: %v", err)
		}
		if err := <-errs; err != nil {
			t.Errorf("in-flight call: %v", err)
		}
		if err := <-closed; err != nil {
			t.Errorf("Close: %v", err)
		}
		var ue *UnreachableError
		if _, err := p.Call(t.Context(), peerTwo, pingRequest()); !errors.As(err, &ue) {
			t.Errorf("a call after: %v", err)
		}
	})
}

func TestServerCloseGivesUpAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := Handler(func(_ context.Context, _ Peer, batch []*Request) { <-batch[0].Context().Done() })
		_, p, s := newPoolAndServer(t, h, nil)
		errs := make(chan error, 1)
		go func() {
			_, err := p.Call(context.Background(), peerTwo, readRequest("unanswered"))
			errs <- err
		}()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close: %v", err)
		}
		var ue *UnreachableError
		if err := <-errs; !errors.As(err, &ue) || !ue.Sent {
			t.Errorf("the call: %v", err)
		}
	})
}

// If a caller sends requests but never reads, its queued replies stay bounded and it does not block
// Close.
func TestUnreadRepliesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := Handler(func(_ context.Context, _ Peer, batch []*Request) {
			for _, r := range batch {
				reply := replyTo(r.Message)
				reply.GetRead().State = make([]byte, 100<<10)
				r.Reply(reply)
			}
		})
		n, _, s := newPoolAndServer(t, h, func(_, s *Options) { s.StreamInFlight, s.QueuedReplyBytes = 64, 1<<20 })
		raw := rawStream(t, n, "two")
		for id := range uint64(500) {
			m := readRequest("x")
			m.Id, m.TimeoutUs = id, 3_600_000_000
			if raw.Send(&peerpb.Frame{Requests: []*peerpb.PeerRequest{m}}) != nil {
				break
			}
		}
		synctest.Wait()
		if st := s.Server.Stats(); st.InFlight > 64 || st.Overloads == 0 {
			t.Errorf("stats: %+v", st)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = s.Close(ctx)
	})
}
