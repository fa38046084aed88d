package lease

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// defaultMaxClockOffset is the assumed maximum clock offset between nodes, unless the cluster
	// reports a larger maximum.
	defaultMaxClockOffset = 500 * time.Millisecond
	// expiryMargin is how much longer than its TTL a lease is stored. Because clocks differ, the lease can
	// expire earlier on a node than the holder expects, by up to twice the maximum clock offset.
	expiryMargin = 2 * defaultMaxClockOffset
	// retryDelay is the delay before retrying a call that failed despite the client's own retries.
	retryDelay = 500 * time.Millisecond
)

// leaseStore provides access to the item that stores a named lease, regardless of who holds the
// lease.
type leaseStore struct {
	client *client.Client
	name   string
	options
}

func newLeaseStore(c *client.Client, name string, opts []Option) (*leaseStore, error) {
	o, err := newOptions(opts)
	return &leaseStore{c, name, o}, err
}

func (s *leaseStore) key() client.Key { return client.NewKey(s.name, "") }

// writeUntilOutcomeKnown performs a write and repeats it with the same request ID until its outcome
// is known, the ID is too old, or ctx is done. The result named sent is the local time of the first
// attempt. The write cannot have taken effect earlier, so it is safe to measure the lease's TTL
// from then.
func writeUntilOutcomeKnown(
	ctx context.Context, write func(...client.CallOption) (*client.Written, error), opts ...client.CallOption,
) (w *client.Written, sent time.Time, err error) {
	sent = time.Now()
	w, err = write(opts...)
	e, _ := errors.AsType[*client.Error](err)
	for e != nil && errors.Is(err, client.ErrOutcomeUnknown) && !errors.Is(err, client.ErrTooOld) &&
		workers.Sleep(ctx, retryDelay/5) {
		w, err = write(append(opts[:len(opts):len(opts)], client.WithRequestID(e.RequestID), client.WithAttempt(client.RetryAttempt))...)
		if err != nil && !errors.Is(err, client.ErrOutcomeUnknown) && !errors.Is(err, client.ErrPrecondition) {
			// A rejected retry does not reveal the outcome of the earlier attempts.
			return nil, sent, fmt.Errorf("%w; the retry failed: %w", e, err)
		}
	}
	return w, sent, err
}

// put writes the lease, and returns i updated with the new version and expiration times. opts must include
// a condition.
func (s *leaseStore) put(ctx context.Context, i Info, opts ...client.CallOption) (Info, error) {
	value := i.encode()
	w, sent, err := writeUntilOutcomeKnown(ctx, func(opts ...client.CallOption) (*client.Written, error) {
		return s.client.Put(ctx, s.bucket, s.key(), value, opts...)
	}, append(opts, client.TTL(i.wantedLifetime()))...)
	if err != nil {
		return i, err
	}
	if w.Dot == (client.Dot{}) { // the write took effect but has since been overwritten
		return i, &LostError{Name: s.name}
	}
	if i.Token == 0 {
		// The fencing token is the timestamp of the acquiring write, and renewals preserve it. Unlike a
		// counter in the item, the clock keeps increasing after the item has been deleted and purged.
		i.Token = uint64(w.Dot.HLC)
		i.Since = w.Dot.HLC.Time()
	}
	i.dot, i.stored, i.Expires = w.Dot, string(value), w.Expires
	i.Until = sent.Add(i.TTL - max(0, 2*w.ClockOffset()-expiryMargin))
	return i, nil
}

// holderFromConflict extracts the lease's holder from the error of a conditional write. conflict is
// true if the write's condition was not met. In that case, the Info describes the holder at the
// time of the write, or is nil if the lease was free.
func (s *leaseStore) holderFromConflict(err error) (i *Info, conflict bool) {
	e, ok := errors.AsType[*client.Error](err)
	if !ok || !errors.Is(err, client.ErrPrecondition) {
		return nil, false
	}
	if e.Present != nil {
		i = decodeInfo(s.name, e.Present)
	}
	return i, true
}

// createBucket creates the bucket. If it already exists with incompatible settings, the next lease
// operation reports the problem.
func (s *leaseStore) createBucket(ctx context.Context) error {
	_, _, err := s.client.CreateBucket(ctx, client.Bucket{Name: s.bucket, Conflict: client.ConflictLinearizable})
	if errors.Is(err, client.ErrBucketExists) {
		return nil
	}
	return err
}

// isTransient reports whether err is transient, so that a later retry may succeed.
func isTransient(err error) bool {
	for _, final := range []error{
		client.ErrInvalidArgument, client.ErrPermission, client.ErrUnsupported, client.ErrClosed,
		client.ErrUnknownBucket, context.Canceled,
	} {
		if errors.Is(err, final) {
			return false
		}
	}
	return true
}
