// Package others provides minimal clients for the databases that Starling is benchmarked against.
// They implement the wire protocols directly, to avoid depending on each official client.
package others

import (
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

// Store is a database under benchmark. Callers are numbered from 0, and each makes one call at a
// time. A call may ignore its own context, but returns when the context that opened the store is
// canceled.
type Store struct {
	// Get returns the value of a key, or an empty value if it is missing. The caller owns the
	// bytes.
	Get func(ctx context.Context, caller int, key []byte) ([]byte, error)
	// Put returns once the write has the durability that the database was configured for.
	Put func(ctx context.Context, caller int, key, value []byte) error
	// PutPair writes a value to two keys atomically. PutInGroup stores an item that ReadGroup reads together
	// with the others of its group. All three are nil if the database has no such operation.
	PutPair    func(ctx context.Context, caller int, a, b, value []byte) error
	PutInGroup func(ctx context.Context, caller int, group, name string, value []byte) error
	ReadGroup  func(ctx context.Context, caller int, group string) (numItems int, err error)
	// Close closes the connections.
	Close func() error
}

const (
	initialBackoff = 20 * time.Millisecond
	readyTimeout   = time.Minute
	// attemptTimeout limits each attempt, because some servers drop requests that arrive during
	// startup.
	attemptTimeout = 2 * time.Second
)

// RetryUntilReady retries try for up to a minute, to give newly started servers time to become ready.
func RetryUntilReady(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for pause := initialBackoff; ; pause = min(2*pause, time.Second) {
		attemptCtx, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := try(attemptCtx)
		cancel()
		if err == nil || !workers.Sleep(ctx, pause) {
			return errors.Join(err, ctx.Err())
		}
	}
}
