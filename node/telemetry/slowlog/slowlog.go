// Package slowlog retains a node's most recent slow requests and logs them at a limited rate.
package slowlog

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// maxRetainedRequests is the number of requests retained in memory.
	maxRetainedRequests = 100
	// linesPerSecond is the maximum rate of log lines, so that the log is not flooded when every
	// request is slow.
	linesPerSecond = 10
)

// Recorder holds a node's recent slow requests. It is safe for concurrent use.
type Recorder struct {
	log        *slog.Logger
	logLimiter *rate.Limiter

	mu            sync.Mutex
	recent        []*pb.SlowRequest // in order of completion
	numSuppressed int               // requests not logged since the last log line
}

// New returns an empty Recorder that reports slow requests to log.
func New(log *slog.Logger) *Recorder {
	return &Recorder{log: log, logLimiter: rate.NewLimiter(linesPerSecond, linesPerSecond)}
}

// Add takes ownership of r, fills in its WaitedFor summary, and retains and logs it.
func (s *Recorder) Add(r *pb.SlowRequest) {
	r.WaitedFor = describeWaits(r)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.recent) == maxRetainedRequests {
		s.recent = slices.Delete(s.recent, 0, 1)
	}
	s.recent = append(s.recent, r)
	if !s.logLimiter.Allow() {
		s.numSuppressed++
		return
	}
	args := []any{"op", r.GetOp(), "bucket", r.GetBucket(),
		"took", time.Duration(r.GetDurationUs()) * time.Microsecond,
		"outcome", r.GetOutcome(), "waited_for", r.GetWaitedFor()}
	if r.GetUser() != "" {
		args = append(args, "user", r.GetUser())
	}
	if r.GetToken() != 0 {
		args = append(args, "token", fmt.Sprintf("%016x", r.GetToken()))
	}
	if s.numSuppressed > 0 {
		args = append(args, "left_out", s.numSuppressed)
		s.numSuppressed = 0
	}
	s.log.Warn("slow request", args...)
}

// List returns the retained requests, newest first.
func (s *Recorder) List() []*pb.SlowRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := slices.Clone(s.recent)
	slices.Reverse(out)
	return out
}
