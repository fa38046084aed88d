package restore

import (
	"context"

	"github.com/starling-db/starling/internal/limit/budget"
)

// Throttle rate-limits a restore only while there is foreground traffic. Otherwise the
// restore runs at full speed, because the bucket is unusable until it finishes.
type Throttle struct {
	Budget *budget.Budget
}

// hasForegroundTraffic reports whether there is foreground traffic that background work could
// delay.
func (t *Throttle) hasForegroundTraffic() bool {
	return t.Budget.ClientLoad().Active
}

// Wait blocks until the client load permits work of the given size in bytes.
func (t *Throttle) Wait(ctx context.Context, size int) error {
	if t.hasForegroundTraffic() {
		return t.Budget.WaitForThrottle(ctx, size)
	}
	return ctx.Err()
}
