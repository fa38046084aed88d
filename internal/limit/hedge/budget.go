// Package hedge limits hedged reads. Without a limit, a saturated cluster hedges every read, which saturates it further.
package hedge

import "sync"

const (
	// DefaultShare is the fraction of reads that may be hedged.
	DefaultShare = 0.05
	// Burst is the number of hedged reads that a full Budget allows in a row.
	Burst = 10
)

// Budget is a token bucket. Each read earns a fraction of a token, and each hedged read costs a whole one. The zero value
// is empty. A Budget is safe for concurrent use.
type Budget struct {
	mu     sync.Mutex
	tokens float64
}

// Earn adds tokens, up to Burst.
func (b *Budget) Earn(tokens float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tokens = min(b.tokens+tokens, Burst)
}

// TrySpend pays for one hedged read. It returns false if the budget is exhausted.
func (b *Budget) TrySpend() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}
