package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/callopts"
)

// Take acquires the named lease without renewing it automatically. The caller must call [Renew]
// before [Info.Until], and [Release] when finished. Use [Acquire] for automatic renewal.
//
// Take blocks until the lease is free or ctx is done. Waiters are not served in any particular
// order. If ctx is canceled during the acquiring write, or if the error matches
// [client.ErrOutcomeUnknown], the lease may remain held until its TTL expires.
//
// Supported options: [TTL], [Label], [Holder], [Bucket], [NoWait] and [OnExtended].
func Take(ctx context.Context, c *client.Client, name string, opts ...Option) (Info, error) {
	s, err := newLeaseStore(c, name, opts)
	if err != nil {
		return Info{}, err
	}
	got, err := s.acquire(ctx)
	if err == nil {
		s.notifyExtended(got.Until)
	}
	return got, err
}

func (s *leaseStore) acquire(ctx context.Context) (Info, error) {
	id, err := s.client.NewRequestID()
	if err != nil {
		return Info{}, err
	}
	id = cmp.Or(s.holder, id)
	wanted, created := Info{Name: s.name, Holder: id.String(), Label: s.label, TTL: s.ttl}, false
	var lastHolder *Info // the most recently observed holder
	mayHold := false     // a write of this call may have acquired the lease
	for {
		got, err := s.put(withHolder(ctx, id), wanted, client.IfAbsent())
		if errors.Is(err, client.ErrStaleToken) { // the lease was held under id, and has been released
			if !s.holder.IsZero() {
				return Info{}, &LostError{Name: s.name, isHolderReused: true}
			}
			return s.acquire(ctx) // another process has released it before this call learned of its success
		}
		holder, conflict := s.holderFromConflict(err)
		if conflict {
			lastHolder = holder
		}
		mayHold = mayHold || errors.Is(err, client.ErrOutcomeUnknown) || holder != nil && holder.Holder == wanted.Holder
		switch {
		case err == nil:
			return got, nil
		case conflict && holder == nil, errors.Is(err, ErrLost):
			continue // the lease has already become free again
		case conflict && holder.Holder == wanted.Holder: // an earlier attempt with an unknown outcome succeeded
			if got, err = s.renew(ctx, *holder, func(*Info) {}); err == nil {
				return got, nil
			}
			if errors.Is(err, ErrLost) {
				continue // it has just expired
			}
		case conflict && s.noWait:
			return Info{}, &HeldError{Info: *holder}
		case conflict:
			err = s.waitUntilFree(ctx, holder.dot)
		case errors.Is(err, client.ErrUnknownBucket) && !created:
			created = true
			err = s.createBucket(ctx)
		}
		if err != nil && (s.noWait || !isTransient(err) || !workers.Sleep(ctx, retryDelay)) {
			if ctx.Err() != nil && lastHolder != nil {
				err = &HeldError{Info: *lastHolder, Err: ctx.Err()}
			} else if mayHold && !errors.Is(err, client.ErrOutcomeUnknown) {
				err = fmt.Errorf("%w: an earlier attempt may have acquired the lease; the retry failed: %w",
					client.ErrOutcomeUnknown, err)
			}
			return Info{}, withRequiredPermissions(err)
		}
	}
}

// withHolder returns a context whose conditional write fails with [client.ErrStaleToken] if holder has released the lease.
func withHolder(ctx context.Context, holder client.RequestID) context.Context {
	if _, err := causal.ParseRequestID(holder[:]); err != nil { // no release can have such an ID
		return ctx
	}
	return callopts.With(ctx, func(o *callopts.Options) { o.LeaseHolder = (*[16]byte)(&holder) })
}

// withRequiredPermissions completes a node's denial, which names only the first missing permission.
// A holder without delete would otherwise not learn of it until it releases the lease.
func withRequiredPermissions(err error) error {
	// The HTTP API forwards only the message of a client.Error, so wrapping would not reach its users.
	if e, ok := errors.AsType[*client.Error](err); ok && e.Reason == "FORBIDDEN" && !errors.Is(err, client.ErrOutcomeUnknown) {
		completed := *e
		completed.Message = "a lease needs the read, write and delete permissions: " + e.Message
		return &completed
	}
	return err
}

// waitUntilFree blocks until the lease is free. known identifies the latest version of the lease's
// item that the caller has seen.
//
// Waiters are not queued: all are notified, and race to acquire the lease. A queue would need its own
// replicated item, and would accumulate the entries of dead clients. The acquiring write cannot wait on
// the server either, because its request ID is valid for only a minute.
//
// Any node can serve the wait, and shares its reads of the lease among its waiters. The client detects
// an unresponsive node with health checks instead of polling the lease, because each poll would be a
// quorum read.
func (s *leaseStore) waitUntilFree(ctx context.Context, known client.Dot) error {
	for {
		v, err := s.client.WaitChange(ctx, s.bucket, s.key(), known)
		if v == nil || err != nil {
			return err
		}
		known = v.Dot
	}
}

// Renew extends the lease held with the given fencing token. It returns an error that matches
// [ErrLost] if the lease is free or has another holder.
//
// Supported options: [Bucket], [OnExtended], [TTL] and [Label]. The last two replace the lease's
// current settings. A renewal never moves the expiration earlier, even with a shorter TTL.
func Renew(ctx context.Context, c *client.Client, name string, token uint64, opts ...Option) (Info, error) {
	s, err := newLeaseStore(c, name, opts)
	if err != nil {
		return Info{}, err
	}
	if !s.holder.IsZero() {
		return Info{}, &invalidArgumentError{"unsupported option (Holder): Renew identifies the holder by its token"}
	}
	i, err := s.getIfTokenMatches(ctx, token)
	if err != nil {
		return Info{}, err
	}
	renewed, err := s.renew(ctx, *i, func(i *Info) {
		if s.ttlSet || i.TTL == 0 {
			i.TTL = s.ttl
		}
		if s.labelSet {
			i.Label = s.label
		}
	})
	if err == nil {
		s.notifyExtended(renewed.Until)
	}
	return renewed, err
}

// renew extends the lease whose last known version is i. Before each write, it calls configure to change the
// stored TTL and label.
//
// The expiration never moves earlier. This call may have been delayed, and the holder may rely on the result of
// another renewal with a longer TTL.
func (s *leaseStore) renew(ctx context.Context, i Info, configure func(*Info)) (Info, error) {
	hasWritten := false
	for {
		configure(&i)
		// The write gets a later timestamp than the version that it replaces, so only a shorter lifetime can
		// move the expiration earlier. Whether it would depends on the cluster's clock, which a write that
		// keeps the expiration reveals.
		opts := []client.CallOption{client.IfVersion(i.dot)}
		keepsExpiration := i.storedLifetime() > i.wantedLifetime()
		if keepsExpiration {
			opts = append(opts, client.KeepTTL())
		}
		// After a lost reply, put retries with the same request ID until that ID expires. A later
		// renewal has a new ID, and fails its condition if the earlier write took effect. The holder
		// then continues with the version that the failure reports.
		renewed, err := s.put(ctx, i, opts...)
		current, conflict := s.holderFromConflict(err)
		switch {
		case err == nil && keepsExpiration && renewed.storedLifetime() < renewed.wantedLifetime():
			i, hasWritten = renewed, true // the kept expiration is too early, so a second write extends it
		case err != nil && !conflict && hasWritten:
			return i, fmt.Errorf("%w: the lease has its new settings, but extending it failed: %w", client.ErrOutcomeUnknown, err)
		case !conflict:
			return renewed, err
		case current == nil || current.Holder != i.Holder || current.Token != i.Token:
			return i, &LostError{Name: s.name, Now: current}
		default:
			i = *current // another renewal has taken effect, or an earlier one whose reply was lost
		}
	}
}

// Release releases the lease held with the given fencing token. It returns an error that matches
// [ErrLost] if the lease is free or has another holder.
//
// Supported options: [Bucket].
func Release(ctx context.Context, c *client.Client, name string, token uint64, opts ...Option) error {
	s, err := newLeaseStore(c, name, opts)
	if err == nil {
		err = s.rejectHolderOptions("Release")
	}
	if err != nil {
		return err
	}
	i, err := s.getIfTokenMatches(ctx, token)
	if err != nil {
		return err
	}
	return s.release(ctx, *i)
}

func (s *leaseStore) release(ctx context.Context, i Info) error {
	var id client.RequestID
	for {
		fresh, err := s.client.NewRequestID()
		if err != nil {
			return err
		}
		id = releaseID(i.Holder, fresh, id)
		_, _, err = writeUntilOutcomeKnown(ctx, func(opts ...client.CallOption) (*client.Written, error) {
			return s.client.Delete(ctx, s.bucket, s.key(), opts...)
		}, i.releaseCondition(), client.WithRequestID(id), client.WithAttempt(client.FirstAttempt))
		current, conflict := s.holderFromConflict(err)
		switch {
		case !conflict:
			return err
		case current == nil || current.Holder != i.Holder || current.Token != i.Token:
			return &LostError{Name: s.name, Now: current}
		}
		i = *current
	}
}

// releaseID returns the request ID of a release: the holder's ID with the time of fresh. The item remembers it, and
// refuses the holder's late acquisitions. The result differs from previous, whose refusal the item may have recorded.
func releaseID(holder string, fresh, previous client.RequestID) client.RequestID {
	parsed, _ := uuid.Parse(holder)
	id, err := causal.ParseRequestID(parsed[:])
	if err != nil { // this package has not written the lease
		return fresh
	}
	return id.WithMillis(max(fresh.Millis(), previous.Millis()+1))
}

// getIfTokenMatches returns the lease if it is held with the given token, and a LostError
// otherwise.
func (s *leaseStore) getIfTokenMatches(ctx context.Context, token uint64) (*Info, error) {
	i, err := s.get(ctx)
	if err == nil && (i == nil || i.Token != token) {
		err = &LostError{Name: s.name, Now: i}
	}
	return i, err
}
