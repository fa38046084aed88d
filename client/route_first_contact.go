package client

import (
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// connectTimeout limits one attempt to connect to a node, including the handshake.
	connectTimeout = 2 * time.Second
	// reconnectPollInterval is the pause between calls while gRPC connects again. Until then, they fail at once.
	reconnectPollInterval = 100 * time.Millisecond
)

// fetchFirstRing is refreshRing for Open. A refused connection fails at once. One that timed out
// gets a second attempt, because the node or this process may only have been paused.
func (d *discovery) fetchFirstRing(ctx context.Context) error {
	start := time.Now()
	firstErr := d.refreshRing(ctx)
	if !errors.Is(firstErr, ErrConnect) || time.Since(start) < connectTimeout {
		return firstErr
	}
	for start = time.Now(); time.Since(start) < connectTimeout && workers.Sleep(ctx, reconnectPollInterval); {
		if err := d.refreshRing(ctx); !errors.Is(err, ErrConnect) {
			return err
		}
	}
	return firstErr
}
