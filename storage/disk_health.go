package storage

import (
	"log/slog"
	"sync"
	"sync/atomic"
)

// health holds the store's first failure. A failure is permanent.
type health struct {
	logger *slog.Logger
	once   sync.Once
	cause  atomic.Pointer[FailedError]
	// failed is closed on the first failure.
	failed chan struct{}
	// closed is closed when the store shuts down.
	closed chan struct{}
}

func newHealth(logger *slog.Logger) *health {
	return &health{logger: logger, failed: make(chan struct{}), closed: make(chan struct{})}
}

// fail records err if it is the first failure, and returns the first failure.
func (h *health) fail(err error) error {
	h.once.Do(func() {
		h.cause.Store(&FailedError{Cause: err})
		close(h.failed)
		h.logger.Error("storage failed; rejecting all further requests", "error", err)
	})
	return h.Err()
}

// Err returns the store's *FailedError, or nil if the store has not failed.
func (h *health) Err() error {
	if e := h.cause.Load(); e != nil {
		return e
	}
	return nil
}

// hasFailed reports whether the store has failed, in which case its files must not change.
func (h *health) hasFailed() bool { return h.cause.Load() != nil }
