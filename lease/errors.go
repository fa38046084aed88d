package lease

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/starling-db/starling/client"
)

// Sentinel errors for use with [errors.Is]. The functions in this package can also return the
// errors of package [client].
var (
	// ErrHeld indicates that another process holds the lease.
	ErrHeld = errors.New("the lease is held")
	// ErrLost indicates that the caller no longer holds the lease, because it expired or another
	// process released it.
	ErrLost = errors.New("the lease was lost")
	// ErrReleased is the [context.Cause] of a lease's context after [Held.Release].
	ErrReleased = errors.New("the lease was released")
)

// HeldError reports that a lease could not be acquired because another process holds it. It matches
// [ErrHeld].
type HeldError struct {
	// Info describes the current holder.
	Info
	// Err is the error of the context that ended the wait. It is nil with [NoWait].
	Err error
}

// Error returns a message with the lease's name and current holder.
func (e *HeldError) Error() string {
	return fmt.Sprintf("lease %q is held%s", e.Name, describeHolder(&e.Info))
}

// Is reports whether target is [ErrHeld].
func (e *HeldError) Is(target error) bool { return target == ErrHeld }

// Unwrap returns Err.
func (e *HeldError) Unwrap() error { return e.Err }

// LostError reports why a lease was lost. It matches [ErrLost].
type LostError struct {
	// Name is the name of the lease.
	Name string
	// Now is the current holder. It is nil if the lease is free or the holder is unknown.
	Now *Info
	// Err is the error that prevented a timely renewal. It is nil if the cluster reported that the
	// lease had already expired, been released or changed holders.
	Err error

	isHolderReused bool // an acquisition was refused because its holder had released the lease
}

// Error returns a message with the lease's name and the cause of the loss.
func (e *LostError) Error() string {
	switch {
	case e.isHolderReused:
		return fmt.Sprintf("lease %q was not acquired: this holder has released it; use a new ID for each acquisition", e.Name)
	case e.Now != nil:
		return fmt.Sprintf("lease %q was lost: it is now held%s", e.Name, describeHolder(e.Now))
	case e.Err != nil:
		return fmt.Sprintf("lease %q was lost: it was not renewed in time: %v", e.Name, e.Err)
	}
	return fmt.Sprintf("lease %q was lost: it expired or was released", e.Name)
}

// Is reports whether target is [ErrLost].
func (e *LostError) Is(target error) bool { return target == ErrLost }

// Unwrap returns Err.
func (e *LostError) Unwrap() error { return e.Err }

func describeHolder(i *Info) string {
	text := fmt.Sprintf(" with token %016x", i.Token)
	if i.Label == "" {
		return text
	}
	// Escape special characters, because another client chose the label and the message may be
	// printed on a terminal or in a log.
	if quoted := strconv.Quote(i.Label); quoted != `"`+i.Label+`"` {
		return " by " + quoted + text
	}
	return " by " + i.Label + text
}

// invalidArgumentError reports an invalid option. It matches client.ErrInvalidArgument.
type invalidArgumentError struct{ message string }

func (e *invalidArgumentError) Error() string { return e.message }

func (e *invalidArgumentError) Is(target error) bool { return target == client.ErrInvalidArgument }
