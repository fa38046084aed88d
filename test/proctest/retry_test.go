//go:build unix

package proctest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// TestRetryAfterLostReply drops the replies to successful puts. The client's retry must not create a second
// version.
func TestRetryAfterLostReply(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 3})
	direct := c.Client()
	p := newProxies(t)
	var attempts attemptLog
	cl := c.Client(client.DialWith(p.dial), client.RefreshEvery(time.Hour),
		client.Trace(client.Tracer{Attempt: attempts.add}))
	ctx := context.Background()

	const puts = 30
	numSequential := 0
	for n := range puts {
		key := client.NewKey(fmt.Sprint(lostReplyKeyPrefix, n), "")
		// Wait for the ring refresh that follows the previous failure, so that the proxy does not
		// drop its reply.
		time.Sleep(250 * time.Millisecond)
		before := p.numDropped.Load()
		p.armed.Store(true)
		var pause sync.WaitGroup
		if n%10 == 9 { // the pause outlasts the first attempt's timeout, so the attempts overlap
			c.Suspend(0, 1, 2)
			pause.Go(func() {
				time.Sleep(200 * time.Millisecond)
				c.Resume(0, 1, 2)
			})
		}
		w, err := cl.Put(ctx, bucket, key, []byte("v"), client.W(client.All))
		pause.Wait()
		if p.armed.Swap(false) || p.numDropped.Load() != before+1 {
			t.Fatalf("put %d: %d replies were lost, want one", n, p.numDropped.Load()-before)
		}
		if err != nil {
			t.Fatalf("put %d: %v", n, err)
		}
		// With W=all, every replica has the write before the reply is sent, so a later attempt must find it. If
		// the attempts overlap, the reply that arrives can be that of the one that performed the write.
		if sent := attempts.take(); !haveOverlap(sent) {
			numSequential++
			if !w.Repeated {
				t.Errorf("put %d was not reported as Repeated; attempts: %+v", n, sent)
			}
		}
		if w.Versions != 1 {
			t.Errorf("put %d left %d versions", n, w.Versions)
		}
		checkSingleVersion(t, direct, key, "v")
	}
	if numSequential == 0 {
		t.Errorf("the attempts of all %d puts overlapped, so Repeated was never checked", puts)
	}
}

// attemptLog collects a client's attempts in the order in which they end.
type attemptLog struct {
	mu       sync.Mutex
	attempts []client.TracedAttempt
}

func (l *attemptLog) add(_ context.Context, a client.TracedAttempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts = append(l.attempts, a)
}

// take returns the attempts since its previous call.
func (l *attemptLog) take() []client.TracedAttempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	attempts := l.attempts
	l.attempts = nil
	return attempts
}

// haveOverlap reports whether an attempt began before the previous one had ended.
func haveOverlap(attempts []client.TracedAttempt) bool {
	for i := 1; i < len(attempts); i++ {
		if previous := attempts[i-1]; attempts[i].Began.Before(previous.Began.Add(previous.Took)) {
			return true
		}
	}
	return false
}

// TestRetryOfOverwrittenPut retries a put whose version has since been overwritten. The old version must
// not be resurrected.
func TestRetryOfOverwrittenPut(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 3})
	cl := c.Client()
	ctx := context.Background()
	key := client.NewKey("replaced", "")
	id, err := cl.NewRequestID()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cl.Put(ctx, bucket, key, []byte("old"), client.WithRequestID(id)); err != nil {
		t.Fatal(err)
	}
	got, err := cl.Get(ctx, bucket, key)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cl.Put(ctx, bucket, key, []byte("new"), client.WithContext(got.Context)); err != nil {
		t.Fatal(err)
	}
	again, err := cl.Put(ctx, bucket, key, []byte("old"), client.WithRequestID(id))
	if err != nil || !again.Repeated {
		t.Errorf("retry: got %+v, %v; want Repeated", again, err)
	}
	checkSingleVersion(t, cl, key, "new")
}

// checkSingleVersion checks that a read from all owners returns one version, with the given value.
func checkSingleVersion(t *testing.T, cl *client.Client, key client.Key, value string) {
	t.Helper()
	got, err := cl.Get(context.Background(), bucket, key, client.R(client.All), client.Strict())
	if err != nil {
		t.Fatalf("%s: %v", key, err)
	}
	if len(got.Versions) != 1 || string(got.Versions[0].Value) != value {
		t.Errorf("%s has %d versions, want one, %q: %+v", key, len(got.Versions), value, got.Versions)
	}
}
