package transport

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/iotest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

var testTime = time.UnixMilli(1_700_000_000_000)

func TestBackoffDelay(t *testing.T) {
	seed := [32]byte{1}
	rng := rand.NewChaCha8(seed)
	for failures := range 200 {
		full := maxBackoff
		if failures < 6 {
			full = minBackoff << failures
		}
		for range 50 {
			if d := backoffDelay(failures, rng); d <= full/2 || d > full {
				t.Fatalf("after %d failures: %v, of at most %v", failures, d, full)
			}
		}
	}
	if d := backoffDelay(0, iotest.ErrReader(errors.New("no entropy"))); d != minBackoff {
		t.Errorf("without randomness: %v", d)
	}
}

// newUnconnectedStream returns a stream without a connection, so submitted calls stay queued.
func newUnconnectedStream(t *testing.T, change func(*Limits)) *stream {
	o := testOptions(nil, testIdentity(1))
	change(&o.Limits)
	s := newStream(&link{pool: NewPool(o)}, peerTwo, testIdentity(1))
	t.Cleanup(func() { s.fail(ErrClosed) })
	return s
}

func TestFramesAreBounded(t *testing.T) {
	s := newUnconnectedStream(t, func(l *Limits) { l.FrameBytes, l.FrameRequests, l.StreamInFlight = 1000, 4, 10 })
	later := time.Now().Add(time.Hour)
	for _, size := range []int{300, 300, 300, 300, 5000, 1, 1, 1, 1, 1, 1, 1} {
		if err := s.submit(newCallWithSize(size, later)); err != nil {
			t.Fatal(err)
		}
	}
	var ended []error
	expired := newCall(pingRequest(), time.Now().Add(-1),
		func(_ *peerpb.PeerReply, err error) { ended = append(ended, err) })
	if err := s.submit(expired); err != nil {
		t.Fatal(err)
	}
	var frames []int
	for batch := s.takeBatch(); len(batch) > 0; batch = s.takeBatch() {
		frames = append(frames, len(batch))
	}
	if want := []int{3, 1, 1, 4, 1}; len(frames) != len(want) || frames[0] != 3 || frames[2] != 1 ||
		len(s.inFlightCalls) != 10 {
		t.Errorf("frame sizes %v with %d calls in flight, want %v with 10", frames, len(s.inFlightCalls), want)
	}
	for id := range s.inFlightCalls {
		_ = s.abandon(s.inFlightCalls[id], nil)
	}
	if batch := s.takeBatch(); len(batch) != 2 {
		t.Errorf("batch of %d calls after capacity was freed", len(batch))
	}
	if ee := (*ExpiredError)(nil); len(ended) != 1 || !errors.As(ended[0], &ee) || ee.Sent {
		t.Errorf("an expired one: %v", ended)
	}
}

// newCallWithSize returns a call with a no-op callback that is accounted as size bytes.
func newCallWithSize(size int, deadline time.Time) *call {
	c := newCall(pingRequest(), deadline, func(*peerpb.PeerReply, error) {})
	c.size = size
	return c
}

func TestQueueIsBoundedInBytes(t *testing.T) {
	s := newUnconnectedStream(t, func(l *Limits) { l.QueueBytes = 1000 })
	later := time.Now().Add(time.Hour)
	oversized := newCallWithSize(5000, later)
	if err := s.submit(oversized); err != nil {
		t.Errorf("an empty queue rejected an oversized call: %v", err)
	}
	var oe *OverloadError
	if err := s.submit(newCallWithSize(1, later)); !errors.As(err, &oe) || oe.OutstandingBytes != 5000 {
		t.Errorf("beyond the budget: %v", err)
	}
	s.takeBatch() // in-flight calls count toward the limit too
	if err := s.submit(newCallWithSize(1, later)); !errors.As(err, &oe) {
		t.Errorf("beyond the budget: %v", err)
	}
	if expired := s.abandon(oversized, nil); expired == nil || !expired.Sent {
		t.Errorf("abandoned: %v", expired)
	}
	if err := s.submit(newCallWithSize(1, later)); err != nil || s.outstandingBytes != 1 {
		t.Errorf("after capacity was freed: %v, %d bytes", err, s.outstandingBytes)
	}
}
