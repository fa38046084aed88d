package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/base/workers"
)

// maxUpdateReads limits the reads of an Update, counting the initial read and the reads that
// resolve siblings.
const maxUpdateReads = 8

// Updated is the result of [Client.Update], [Client.Touch] or [Client.Persist].
type Updated struct {
	// Value is the last value of the item that the call saw: either the callback's result, or the
	// result of merging it with its siblings through a [Resolver]. It is nil if the item is
	// deleted.
	Value []byte
	// Found is false if the item has no value.
	Found bool
	// Written describes the write of the callback's result. It is nil if nothing was written.
	Written *Written
	// Versions is the number of versions that the item had when it was last observed. More than one
	// means that siblings remain, which the next read can resolve.
	Versions int
	// Context is the causal context of the item's versions after the update. It is zero if siblings
	// remain, because the update has not seen all of them.
	Context Context
	// Stale is true if the call started from a stale read; see [Result.Stale]. The versions that the read
	// missed remain as siblings, which Value and Versions may not reflect.
	Stale bool
}

// Update performs a read-modify-write. It reads the item, calls the callback named change to
// compute the new value, and writes that value with the context of the read, replacing exactly the
// versions that change saw. The callback can return a value, [ErrKeep] to leave the item unchanged,
// [ErrDelete] to delete it, or any other error to abort the update.
//
// If a [Resolver] is configured ([BucketResolver] or [WithResolver]), current has at most one
// version. Otherwise change must handle siblings, for example by returning the error from
// [Result.Value].
//
// The handling of concurrent writes depends on the bucket's conflict policy:
//
//   - With [ConflictSiblings], change is called once, and concurrent values become siblings of its
//     result, so no write is lost. If there is a Resolver, Update then reads the siblings and
//     writes back the merged value, up to seven times with exponential backoff. Without one, the
//     siblings remain. Use a value that can be merged: two concurrent increments of a plain number
//     produce equal siblings, from which no Resolver can recover both increments. A stale read
//     ([Result.Stale]) does not stop the update: the values that it missed become siblings too.
//   - With [ConflictLWW] and [ConflictMerge], one of two concurrent updates would be lost, so Update
//     fails with [ErrInvalidArgument] and does not call change. Use [Client.Set] or a [Collection].
//   - With [ConflictCounter], Update fails in the same way; use [Counter.Add].
//   - With [ConflictLinearizable], Update reads the item and calls change again after each
//     conflict, until the deadline. Concurrent increments of a plain number are therefore safe.
//     With [WithRequestID], a conflict returns [ErrPrecondition] instead. [ErrStaleToken] (see
//     [WithFence]) is never retried.
//
// If Update returns an error, the new value was not written, unless the error matches
// [ErrOutcomeUnknown]. Siblings that remain after a successful write are not an error.
//
// Update is not idempotent by default. If it is repeated within one minute with the same request ID
// ([WithRequestID]), it changes nothing as long as the item still has the version written by the
// earlier call. If another client has replaced that version, the change may be applied a second
// time.
//
// Update supports the options of [Client.Get] and [Client.Put], except [WithContext] and
// conditions. [Timeout] limits the whole update.
func (c *Client) Update(ctx context.Context, bucket string, key Key,
	change func(current *Result) ([]byte, error), opts ...CallOption,
) (*Updated, error) {
	u := updateCall{client: c, bucket: bucket, key: key, mustCheckPolicy: true}
	return u.run(ctx, change, opts)
}

// run performs the update.
func (u *updateCall) run(ctx context.Context, change func(*Result) ([]byte, error), opts []CallOption) (*Updated, error) {
	o := (updateOptions | optSession).parse(opts)
	if o.optionErr != nil {
		return nil, o.optionErr.withOp("update")
	}
	ctx, cancel := u.client.opts.callContext(ctx, o.timeout)
	defer cancel()
	u.requestID, u.readsLeft = o.requestID, maxUpdateReads
	u.opts = append(append([]CallOption(nil), opts...), Timeout(0), markValidated)
	done, err := u.readModifyWrite(ctx, change)
	for backoff := newBackoff(); isWriteConflict(err) && o.requestID.IsZero() && workers.Sleep(ctx, backoff.next()); {
		done, err = u.readModifyWrite(ctx, change)
	}
	if err != nil {
		return nil, err
	}
	// The write is stored even if it has become a sibling, so calling change again would apply it twice.
	// For the same reason, a failure to resolve the siblings is not an error: the caller would repeat the
	// change.
	if done.Versions > 1 && done.Written != nil && u.client.opts.resolverFor(u.bucket, &o) != nil {
		u.resolveSiblings(ctx, done)
	}
	done.Stale = u.isStale
	return done, nil
}

// isWriteConflict reports whether a write failed only because of a concurrent write. It excludes a
// stale fencing token, which a retry cannot fix.
func isWriteConflict(err error) bool {
	return errors.Is(err, ErrPrecondition) && !errors.Is(err, ErrStaleToken)
}

// updateCall holds the state of an Update call.
type updateCall struct {
	client    *Client
	bucket    string
	key       Key
	opts      []CallOption
	requestID RequestID
	// readsLeft counts down from maxUpdateReads with each read. It bounds the attempts to resolve
	// siblings.
	readsLeft int
	// mustCheckPolicy makes the next read fail unless the bucket's conflict policy supports Update.
	mustCheckPolicy bool
	// isStale is true if the read for the callback was stale.
	isStale bool
}

// readModifyWrite reads the item, passes it to Update's callback f, and writes the result.
func (u *updateCall) readModifyWrite(ctx context.Context, f func(*Result) ([]byte, error)) (*Updated, error) {
	current, err := u.read(ctx)
	if err != nil {
		return nil, err
	}
	u.isStale = current.Stale
	if v := current.versionByRequestID(u.requestID); v != nil {
		written := &Written{
			Dot: v.Dot, RequestID: v.RequestID, Context: current.Context, Versions: current.numVersions(),
			Repeated: true,
		}
		return current.toUpdated(written), nil
	}
	before := *current // f may modify current
	value, err := f(current)
	remove := errors.Is(err, ErrDelete)
	if errors.Is(err, ErrKeep) || remove && before.numVersions() == 0 {
		return before.toUpdated(nil), nil
	}
	if err != nil && !remove {
		return nil, &Error{Op: "update", Code: codes.Aborted, Message: err.Error(), cause: err}
	}
	updated, err := u.write(ctx, before.Context, value, remove, u.requestID)
	if err != nil || !updated.Written.Repeated || u.requestID.IsZero() {
		return updated, err
	}
	// An earlier call with the same request ID already performed the write. The item may have
	// changed since then, so read it again for the result.
	if current, err = u.read(ctx); err != nil {
		return nil, err
	}
	return current.toUpdated(updated.Written), nil
}

// resolveSiblings writes back the resolved value until no siblings remain or readsLeft reaches
// zero, and stores the item's final state in *done. It ignores errors because the change itself is
// already written, and the next reader resolves any remaining siblings.
func (u *updateCall) resolveSiblings(ctx context.Context, done *Updated) {
	backoff := newBackoff()
	for done.Versions > 1 && u.readsLeft > 0 {
		// Every client that wrote one of the siblings runs this loop. The random delay lets one of
		// them resolve the siblings first, which saves the others the work.
		if !workers.Sleep(ctx, backoff.next()) {
			return
		}
		current, err := u.read(ctx)
		if err != nil {
			return
		}
		if current.Resolved == nil {
			updated := current.toUpdated(done.Written)
			*done = *updated
			return
		}
		// Each write of a resolved value gets a new request ID. If the ID were derived from the siblings,
		// two clients could send different values under one ID, and the second write would be dropped as a
		// retry.
		updated, err := u.write(ctx, current.Context, current.firstValue(), !current.Found(), RequestID{})
		if err != nil {
			return
		}
		updated.Written = done.Written
		*done = *updated
	}
}

func (u *updateCall) read(ctx context.Context) (*Result, error) {
	u.readsLeft--
	o := getOptions.parse(u.opts)
	current, conflict, err := u.client.get(ctx, u.bucket, u.key, &o)
	if err == nil && u.mustCheckPolicy {
		u.mustCheckPolicy = false
		err = u.checkPolicy(ctx, conflict)
	}
	return current, err
}

// checkPolicy returns an error if the bucket's conflict policy could lose an update. If the read has not
// confirmed the policy, it asks a node, because the Client's list of buckets could describe a dropped bucket
// of the same name.
func (u *updateCall) checkPolicy(ctx context.Context, conflict Conflict) error {
	name := cmp.Or(u.bucket, defaultBucket)
	if conflict == ConflictDefault {
		var err error
		if conflict, err = u.client.fetchConflict(ctx, "update", name); err != nil {
			return err
		}
	}
	remedy := "Set to overwrite the value"
	switch conflict {
	case ConflictSiblings, ConflictLinearizable:
		return nil
	case ConflictMerge:
		remedy = "a Collection to change single elements or fields"
	case ConflictCounter:
		remedy = "Counter.Add"
	}
	return invalidOptionError(reasonInvalidArgument, "bucket %q has the conflict policy %s, which would lose one "+
		"of two concurrent updates; use %s, or a linearizable bucket", name, conflict, remedy).withOp("update")
}

// fetchConflict asks a node for the conflict policy of the named bucket.
func (c *Client) fetchConflict(ctx context.Context, op, name string) (Conflict, error) {
	buckets, err := c.ListBuckets(ctx, OnlyBucket(name))
	if err != nil {
		return 0, err
	}
	if len(buckets) == 0 {
		return 0, &Error{
			Op: op, Code: codes.NotFound, Reason: "UNKNOWN_BUCKET", sentinels: []error{ErrUnknownBucket},
			Message: fmt.Sprintf("bucket %q does not exist", name),
		}
	}
	return buckets[0].Conflict, nil
}

// write writes a value or tombstone that replaces the versions covered by the causal context seen.
func (u *updateCall) write(
	ctx context.Context, seen Context, value []byte, remove bool, id RequestID,
) (*Updated, error) {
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

// toUpdated converts a read result to the result of an Update.
func (r *Result) toUpdated(w *Written) *Updated {
	return &Updated{Value: r.firstValue(), Found: r.Found(), Written: w, Versions: r.numVersions(), Context: r.Context}
}

// firstValue returns the item's first value, or nil if it has none.
func (r *Result) firstValue() []byte {
	for _, v := range r.Versions {
		if !v.Tombstone {
			return v.Value
		}
	}
	return nil
}

// numVersions returns the number of stored versions, even if the client has merged them into one.
func (r *Result) numVersions() int { return max(len(r.Versions), len(r.Resolved)) }

// versionByRequestID returns the version written with the given request ID. It returns nil if there
// is none or id is zero.
func (r *Result) versionByRequestID(id RequestID) *Version {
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
