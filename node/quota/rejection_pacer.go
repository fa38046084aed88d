package quota

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// RejectionPacer spreads rejections over time. It is safe for concurrent use.
type RejectionPacer struct {
	mu     sync.Mutex // only the latest reservation can be canceled in full
	tokens *rate.Limiter
}

// NewRejectionPacer returns a pacer that allows a burst of rejections, and then perSecond of them.
func NewRejectionPacer(perSecond, burst int) *RejectionPacer {
	return &RejectionPacer{tokens: rate.NewLimiter(rate.Limit(perSecond), burst)}
}

// Delay counts a rejection, and returns how long to hold it back, up to limit.
func (p *RejectionPacer) Delay(limit time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	r := p.tokens.ReserveN(now, 1)
	delay := r.DelayFrom(now)
	if delay > limit {
		r.CancelAt(now)
	}
	return max(0, min(delay, limit))
}
