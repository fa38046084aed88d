package client

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxClockSampleRTT limits the round-trip time of a sample of the server's clock. A slower sample
// is imprecise, so it is used only if there is no earlier sample.
const maxClockSampleRTT = time.Second

// serverClock estimates the server's clock. Between samples it advances with the local monotonic
// clock, so it is unaffected by an incorrect or adjusted wall clock.
type serverClock struct {
	now func() time.Time
	// lastWriteMillis is the latest timestamp assigned to a write from this client, in Unix
	// milliseconds. New request IDs embed at least this time, so the next write never gets an
	// earlier timestamp, even if its coordinator's clock is behind. As a result, if a point-in-time
	// restore includes a write, it also includes this client's earlier writes.
	lastWriteMillis atomic.Int64

	mu           sync.Mutex
	sampleMillis int64         // server time at the last sample
	sampledAt    time.Time     // local time at which the last sample arrived; zero if there is none
	sampleAge    time.Duration // the estimated age of the last sample when it arrived
}

// addSample records a sample of the server's clock, which was read between sent and received.
//
// The estimate moves only as far as the sample proves it wrong. The middle of the round trip would be ahead of all nodes
// after a delayed request. Request IDs would then push the nodes' clocks ahead, and so misorder last-write-wins writes.
func (s *serverClock) addSample(serverMillis int64, sent, received time.Time) {
	roundTrip := received.Sub(sent)
	s.mu.Lock()
	defer s.mu.Unlock()
	if serverMillis <= 0 || (roundTrip > maxClockSampleRTT && !s.sampledAt.IsZero()) {
		return
	}
	if !s.sampledAt.IsZero() {
		age := s.sampleAge + received.Sub(s.sampledAt) - time.Duration(serverMillis-s.sampleMillis)*time.Millisecond
		s.sampleAge = min(max(age, 0), roundTrip)
	}
	s.sampleMillis, s.sampledAt = serverMillis, received
}

// observeWrite records the timestamp assigned to a write.
func (s *serverClock) observeWrite(at *pb.Dot) {
	millis := causal.HLC(at.GetHlc()).Millis()
	if millis-s.estimateMillis() > maxTimestampAheadMillis {
		return
	}
	storeMax(&s.lastWriteMillis, millis)
}

// maxTimestampAheadMillis is how far, in milliseconds, a write's timestamp may be ahead of the
// estimated server time. Later timestamps come from a faulty clock and are ignored.
const maxTimestampAheadMillis = 1000

// nowMillis returns the estimated server time in Unix milliseconds, but never less than the
// timestamp of an earlier write.
func (s *serverClock) nowMillis() int64 { return max(s.estimateMillis(), s.lastWriteMillis.Load()) }

// estimateMillis returns the estimated server time, or the local time if there is no sample yet.
func (s *serverClock) estimateMillis() int64 {
	estimate, _ := s.read()
	return estimate
}

// lowerBoundMillis returns a time that the clock of the sampled node has reached. In contrast, nowMillis can be ahead of
// that node, after a sample of a faster clock or a write with a timestamp from the future.
func (s *serverClock) lowerBoundMillis() int64 {
	_, lowerBound := s.read()
	return lowerBound
}

func (s *serverClock) read() (estimate, lowerBound int64) {
	now := s.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sampledAt.IsZero() {
		return now.UnixMilli(), now.UnixMilli()
	}
	elapsed := now.Sub(s.sampledAt)
	return s.sampleMillis + (elapsed + s.sampleAge).Milliseconds(), s.sampleMillis + elapsed.Milliseconds()
}
