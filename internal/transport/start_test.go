package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

// TestCallAsync checks that CallAsync invokes each callback exactly once and on time, however the peer
// behaves.
func TestCallAsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := Handler(func(ctx context.Context, from Peer, batch []*Request) {
			for _, r := range batch {
				if string(r.Message.GetRead().GetItem().GetPartitionKey()) != "silent" {
					r.Reply(replyTo(r.Message))
				}
			}
		})
		n, p, _ := newPoolAndServer(t, h, nil)
		begin := time.Now()
		type end struct {
			err   error
			state string
			after time.Duration
		}
		var mu sync.Mutex
		results := map[string][]end{}
		start := func(name string, peer Peer, key string, timeout time.Duration) {
			p.CallAsync(begin.Add(timeout), peer, readRequest(key), func(reply *peerpb.PeerReply, err error) {
				mu.Lock()
				defer mu.Unlock()
				results[name] = append(results[name], end{err, string(reply.GetRead().GetState()), time.Since(begin)})
			})
		}
		for i := range 10 {
			start(fmt.Sprint("answered ", i), peerTwo, fmt.Sprint(i), time.Second)
		}
		start("late", peerTwo, "silent", 2*time.Second)
		start("sooner", peerTwo, "silent", time.Second)
		start("broken", peerTwo, "silent", time.Hour)
		start("too late", peerTwo, "x", 0)
		start("nowhere", Peer{ID: NodeID{3}, Addr: "three"}, "x", time.Second)
		time.Sleep(3 * time.Second)
		n.kill("two")
		time.Sleep(time.Second)

		mu.Lock()
		defer mu.Unlock()
		var expired *ExpiredError
		var unreachable *UnreachableError
		for i := range 10 {
			if e := results[fmt.Sprint("answered ", i)]; len(e) != 1 || e[0].err != nil || e[0].state != fmt.Sprint(i) {
				t.Errorf("call %d: %v", i, e)
			}
		}
		for name, after := range map[string]time.Duration{"sooner": time.Second, "late": 2 * time.Second} {
			e := results[name]
			if len(e) != 1 || !errors.As(e[0].err, &expired) || !expired.Sent || e[0].after < after ||
				e[0].after > after+2*expiryGranularity {
				t.Errorf("%s: %v", name, e)
			}
		}
		if e := results["broken"]; len(e) != 1 || !errors.As(e[0].err, &unreachable) || !unreachable.Sent {
			t.Errorf("broken: %v", e)
		}
		if e := results["too late"]; len(e) != 1 || !errors.As(e[0].err, &expired) || expired.Sent {
			t.Errorf("too late: %v", e)
		}
		if e := results["nowhere"]; len(e) != 1 || !errors.As(e[0].err, &unreachable) || unreachable.Sent {
			t.Errorf("nowhere: %v", e)
		}
	})
}

// TestCallAsyncFromCallback checks that a callback may call CallAsync.
func TestCallAsyncFromCallback(t *testing.T) {
	_, p, _ := newPoolAndServer(t, echoHandler, nil)
	done := make(chan error)
	deadline := time.Now().Add(time.Minute)
	left := 100
	var again func(*peerpb.PeerReply, error)
	again = func(_ *peerpb.PeerReply, err error) {
		if left--; left == 0 || err != nil {
			done <- err
			return
		}
		p.CallAsync(deadline, peerTwo, pingRequest(), again)
	}
	p.CallAsync(deadline, peerTwo, pingRequest(), again)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestCallAsyncFetchesLargeRepliesOnBulk checks that CallAsync, like Call, fetches large replies over
// the bulk stream.
func TestCallAsyncFetchesLargeRepliesOnBulk(t *testing.T) {
	large := Handler(func(_ context.Context, _ Peer, batch []*Request) {
		for _, r := range batch {
			r.Reply(&peerpb.PeerReply{
				Body: &peerpb.PeerReply_Read{Read: &peerpb.ReadStateReply{State: make([]byte, 300<<10)}},
			})
		}
	})
	_, p, _ := newPoolAndServer(t, large, nil)
	done := make(chan error, 1)
	p.CallAsync(time.Now().Add(time.Minute), peerTwo, readRequest("x"), func(reply *peerpb.PeerReply, err error) {
		if err == nil && len(reply.GetRead().GetState()) != 300<<10 {
			err = errors.New("cut short")
		}
		done <- err
	})
	if err := <-done; err != nil {
		t.Error(err)
	}
}
