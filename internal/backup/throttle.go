package backup

import (
	"context"

	"github.com/starling-db/starling/internal/limit/budget"
)

// restoreThrottle rate-limits a restore only while there is foreground traffic. Otherwise the
// restore runs at full speed, because the bucket is unusable until it finishes.
type restoreThrottle struct {
	budget *budget.Budget
}

// hasForegroundTraffic reports whether there is foreground traffic that background work could
// delay.
func (t *restoreThrottle) hasForegroundTraffic() bool {
	return t.budget.ClientLoad().Active
}

// wait blocks until the client load permits work of the given size in bytes.
func (t *restoreThrottle) wait(ctx context.Context, size int) error {
	if t.hasForegroundTraffic() {
		return t.budget.WaitForThrottle(ctx, size)
	}
	return ctx.Err()
}
