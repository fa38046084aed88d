package client

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
)

// updateTries bounds how often an Update reads the item: to change it, and to resolve the siblings that then are there.
const updateTries = 8

// Updated is the result of an Update.
type Updated struct {
	// Value is the value of the item, as far as the Update knows: the value from the function, or the value that a Resolver made
	// from it and its siblings. It is nil if the item is deleted; Found is then false.
	Value []byte
	Found bool
	// Written is the write of the value from the function. It is nil if the function returned no value.
	Written *Written
	// Versions is the number of versions of the item when Update last looked. More than one means that siblings are left, which the
	// next read can resolve.
	Versions int
	// Context covers the versions that the Update has left. It is zero if siblings are left, because the Update has not seen all of
	// them.
	Context Context
}

// Update reads an item, calls change once to get the new value, and writes that value with the context of the read. So the write
// replaces exactly the versions that change has seen. If there is a Resolver (BucketResolver, WithResolver), current has at most one
// version. Without a Resolver, change must be ready for siblings; it can use current.Value, which fails for them. change can return a
// value, ErrKeep, ErrDelete, or any other error, which ends the Update.
//
// If other clients write the item in the meantime, nothing is lost: their values and the value from change become siblings. If there is
// a Resolver, Update then reads the siblings and writes the value that the Resolver makes from them, at most seven times with growing
// pauses. It does not call change again, because the value from change is one of the siblings. So the Resolver, not change, decides about
// concurrent updates. If two clients increment a plain number at the same time, the two siblings are equal, and no Resolver can
// add both increments: use a value that can be merged. Without a Resolver the siblings stay. In a bucket with ConflictLWW one of two
// concurrent updates is lost.
//
// In a bucket with ConflictLinear there are no siblings: if other clients write the item in the meantime, Update reads it again, and calls change again,
// until the time is over. So two clients can increment a plain number. With WithRequestID it fails with ErrPrecondition instead. ErrStaleToken
// (WithFence) ends it at once.
//
// An error means that the value from change was not written, or may have been written in case of ErrOutcomeUnknown. If the write was
// successful, siblings that it leaves are not an error. If you call Update again, it changes the item again. If you call it with the
// request id of an earlier Update (WithRequestID), within a minute after that one, it changes nothing as long as the item still has
// the version from the earlier Update. If other clients have replaced that version, the item may be changed a second time.
//
// Options: as for Get and Put, except WithContext and conditions. Timeout is the time limit of the whole Update.
func (c *Client) Update(ctx context.Context, bucket string, key Key,
	change func(current *Result) ([]byte, error), opts ...CallOption,
) (*Updated, error) {
	o := updateOptions.parse(opts)
	if o.refused != nil {
		return nil, o.refused.refusal("update")
	}
	ctx, cancel := c.callContext(ctx, o.timeout)
	defer cancel()
	u := update{
		client: c, bucket: bucket, key: key, requestID: o.requestID, tries: updateTries,
		opts: append(append([]CallOption(nil), opts...), Timeout(0), validated),
	}
	done, err := u.change(ctx, change)
	for pace := newBackoff(); overtaken(err) && o.requestID.IsZero() && wait(ctx, pace.NextBackOff()); {
		done, err = u.change(ctx, change)
	}
	if err != nil {
		return nil, err
	}
	if done.Versions > 1 && done.Written != nil && c.resolverOf(bucket, &o) != nil {
		u.settle(ctx, done)
	}
	return done, nil
}

// overtaken reports whether a write failed only because others wrote the item first. A stale token stays stale, so it is not worth a retry.
func overtaken(err error) bool {
	return errors.Is(err, ErrPrecondition) && !errors.Is(err, ErrStaleToken)
}

// update is an Update under way.
type update struct {
	client    *Client
	bucket    string
	key       Key
	opts      []CallOption
	requestID RequestID
	// tries is how often the item may still be read.
	tries int
}

// change reads the item and writes what f makes of it.
func (u *update) change(ctx context.Context, f func(*Result) ([]byte, error)) (*Updated, error) {
	current, err := u.read(ctx)
	if err != nil {
		return nil, err
	}
	if v := current.version(u.requestID); v != nil {
		written := &Written{Dot: v.Dot, RequestID: v.RequestID, Context: current.Context, Versions: current.count(), Repeated: true}
		return current.updated(written), nil
	}
	before := *current // f may do with it what it likes
	value, err := f(current)
	remove := errors.Is(err, ErrDelete)
	if errors.Is(err, ErrKeep) || remove && before.count() == 0 {
		return before.updated(nil), nil
	}
	if err != nil && !remove {
		return nil, &Error{Op: "update", Code: codes.Aborted, Message: err.Error(), cause: err}
	}
	now, err := u.write(ctx, before.Context, value, remove, u.requestID)
	if err != nil || !now.Written.Repeated || u.requestID.IsZero() {
		return now, err
	}
	// It was written before, and may have been replaced since.
	if current, err = u.read(ctx); err != nil {
		return nil, err
	}
	return current.updated(now.Written), nil
}

// settle writes what the Resolver makes of the siblings that are there, until there are none, or the tries are used up.
// done is brought up to date. It has no error: the change itself is written, and whoever reads next resolves the rest.
func (u *update) settle(ctx context.Context, done *Updated) {
	pace := newBackoff()
	for done.Versions > 1 && u.tries > 0 {
		// Everybody who left a sibling resolves: whoever is quicker spares the others the work.
		if !wait(ctx, pace.NextBackOff()) {
			return
		}
		current, err := u.read(ctx)
		if err != nil {
			return
		}
		if current.Resolved == nil {
			now := current.updated(done.Written)
			*done = *now
			return
		}
		now, err := u.write(ctx, current.Context, current.value(), !current.Found(), RequestID{})
		if err != nil {
			return
		}
		now.Written = done.Written
		*done = *now
	}
}

// read reads the item once.
func (u *update) read(ctx context.Context) (*Result, error) {
	u.tries--
	return u.client.Get(ctx, u.bucket, u.key, u.opts...)
}

// write writes a value or a tombstone over what seen covers.
func (u *update) write(ctx context.Context, seen Context, value []byte, remove bool, id RequestID) (*Updated, error) {
	opts := append(append([]CallOption(nil), u.opts...), WithContext(seen), WithRequestID(id))
	if remove {
		w, err := u.client.Delete(ctx, u.bucket, u.key, opts...)
		if err != nil {
			return nil, err
		}
		return &Updated{Written: w, Versions: w.Versions, Context: w.Context}, nil
	}
	w, err := u.client.Put(ctx, u.bucket, u.key, value, opts...)
	if err != nil {
		return nil, err
	}
	return &Updated{Value: value, Found: true, Written: w, Versions: w.Versions, Context: w.Context}, nil
}

// updated is what an Update says of an item that it found like this.
func (r *Result) updated(w *Written) *Updated {
	return &Updated{Value: r.value(), Found: r.Found(), Written: w, Versions: r.count(), Context: r.Context}
}

// value is the first value of the item, nil if there is none.
func (r *Result) value() []byte {
	for _, v := range r.Versions {
		if !v.Tombstone {
			return v.Value
		}
	}
	return nil
}

// count is how many versions the item has where it is stored.
func (r *Result) count() int { return max(len(r.Versions), len(r.Resolved)) }

// version finds what a write left; nil if it is not there, or the id is zero.
func (r *Result) version(id RequestID) *Version {
	if id.IsZero() {
		return nil
	}
	for _, versions := range [][]Version{r.Versions, r.Resolved} {
		for i := range versions {
			if versions[i].RequestID == id {
				return &versions[i]
			}
		}
	}
	return nil
}

// wait waits, and reports whether ctx has not ended meanwhile.
func wait(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}
