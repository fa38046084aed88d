package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
)

// read returns a copy of the value under key, or nil if there is none.
func (e *engine) read(key []byte) (b []byte, err error) { return e.readUpTo(key, 0) }

// readUpTo is like read, but returns *TooLargeError for a value larger than maxBytes. Zero means no
// limit.
func (e *engine) readUpTo(key []byte, maxBytes int) (b []byte, err error) {
	err = e.viewValueUpTo(key, maxBytes, func(value []byte) error {
		b = cloneExact(value)
		return nil
	})
	return b, err
}

// cloneExact copies value without the spare capacity that bytes.Clone adds, which matters for large
// values.
func cloneExact(value []byte) []byte {
	b := make([]byte, len(value))
	copy(b, value)
	return b
}

// viewValue calls visit with the value under key, if there is one. visit must not retain the value.
func (e *engine) viewValue(key []byte, visit func([]byte) error) error {
	return e.viewValueUpTo(key, 0, visit)
}

// viewValueUpTo is like viewValue, but returns *TooLargeError for a value larger than maxBytes. Zero
// means no limit.
func (e *engine) viewValueUpTo(key []byte, maxBytes int, visit func([]byte) error) error {
	if e.usableFilters() == noFilters || e.opts.LargeReadMemoryBytes > 0 || maxBytes > 0 && e.refusals.checkSizeFirst(key) {
		return e.viewWithinBudget(key, maxBytes, visit)
	}
	value, closer, err := dbOf(e).Get(key)
	e.reads.countLookup(key, value)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return e.readError(key, err)
	}
	// Every value has a header, so an empty value means that Pebble failed to read the blob file.
	if len(value) == 0 {
		return e.readError(key, cmp.Or(closer.Close(), errEmptyValue))
	}
	if maxBytes > 0 && len(value) > maxBytes {
		e.refusals.record(key)
		return errors.Join(&TooLargeError{Bytes: len(value)}, closer.Close())
	}
	return errors.Join(visit(value), closer.Close())
}

var errEmptyValue = errors.New("the stored value is empty or its blob file is unreadable")

// readError wraps a read error and, unless it is transient, fails the store. A node with an
// unreadable file would otherwise keep failing requests that other replicas can serve. The message
// may be sent to clients or peers, so it omits the key.
func (e *engine) readError(key []byte, err error) error {
	err = fmt.Errorf("failed to read a record%s: %w", describeKeyRedacted(key), err)
	if isTransient(err) {
		return fmt.Errorf("storage: %w", err)
	}
	return e.fail(err)
}

// isTransient reports whether a read error is unrelated to the disk, so that a retry may succeed.
func isTransient(err error) bool {
	for _, transient := range []error{
		context.Canceled, context.DeadlineExceeded, pebble.ErrClosed, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM,
		syscall.EINTR, syscall.EAGAIN,
	} {
		if errors.Is(err, transient) {
			return true
		}
	}
	return false
}
