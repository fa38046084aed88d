package client

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
)

// Sentinel errors that callbacks return to select an action.
var (
	// ErrKeep can be returned by the callback of [Client.Update] to leave the item unchanged.
	ErrKeep = errors.New("keep the item unchanged")
	// ErrDelete can be returned by the callback of [Client.Update] to delete the item, or by a
	// [Resolver] to treat it as deleted.
	ErrDelete = errors.New("delete the item")
)

// Resolver merges the siblings of an item into one value. It receives two or more versions, oldest
// first. One of them may be a tombstone, if a delete was concurrent with a write. If the Resolver
// returns [ErrDelete], the item is treated as deleted. Any other error leaves the siblings
// unresolved. A Resolver must be safe for concurrent use.
//
// Many clients may resolve the same siblings, possibly more than once, and may also merge the
// results of earlier merges. They converge on the same value only if the Resolver has no side
// effects and is:
//
//   - Deterministic. It must not depend on a clock, random numbers or other external data, and must
//     always encode the same data as the same bytes (sort unordered collections).
//   - Idempotent. Merging two equal values must return that value. Summing siblings, for example,
//     would count a value twice if it were merged twice.
//   - Lossless. Any information that it drops is lost with the next write, even if that information
//     came from an acknowledged write.
//
// Note that a set union resurrects elements that one writer removed. To prevent this, record
// removals in the value.
type Resolver func(key Key, siblings []Version) (value []byte, err error)

// MergeValues returns a [Resolver] that folds the siblings' values with merge, oldest first. It
// ignores tombstones, so a write takes precedence over a concurrent delete. All clients converge on
// the same value if merge is associative, commutative and idempotent, as a set union, a maximum or
// a CRDT merge is.
func MergeValues(merge func(a, b []byte) ([]byte, error)) Resolver {
	return func(_ Key, siblings []Version) (merged []byte, err error) {
		first := true
		for _, v := range siblings {
			switch {
			case v.Tombstone:
			case first:
				merged, first = v.Value, false
			default:
				if merged, err = merge(merged, v.Value); err != nil {
					return nil, err
				}
			}
		}
		if first {
			return nil, ErrDelete
		}
		return merged, nil
	}
}

// SameValue is a [Resolver] for identical siblings, which arise when two clients write the same
// value. It returns [ErrSiblings] if the values differ. Do not use it for a value that is derived from
// the previous one, such as a count: two concurrent increments also leave identical siblings.
func SameValue(_ Key, siblings []Version) ([]byte, error) {
	for _, v := range siblings[1:] {
		if v.Tombstone != siblings[0].Tombstone || !bytes.Equal(v.Value, siblings[0].Value) {
			return nil, ErrSiblings
		}
	}
	if siblings[0].Tombstone {
		return nil, ErrDelete
	}
	return siblings[0].Value, nil
}

// defaultBucket is the bucket that an empty name refers to.
const defaultBucket = "default"

// BucketResolver sets the [Resolver] for all reads and updates of a bucket. [WithResolver]
// overrides it for a single call. The names "" and "default" refer to the same bucket.
//
// Reads do not write back the merged value. The siblings remain stored until a client writes with
// the context of such a read, as [Client.Update] does.
func BucketResolver(bucket string, r Resolver) Option {
	return func(o *options) {
		o.resolvers = maps.Clone(o.resolvers)
		if o.resolvers == nil {
			o.resolvers = make(map[string]Resolver)
		}
		o.resolvers[cmp.Or(bucket, defaultBucket)] = r
	}
}

// WithResolver sets the [Resolver] for one call to [Client.Get], [Client.BatchGet], [Client.Query],
// [Client.Scan] or [Client.Update], overriding [BucketResolver]. If r is nil, the call does not
// resolve siblings.
func WithResolver(r Resolver) CallOption {
	return func(o *callOptions) { o.resolver, o.resolverSet = r, true }
}

// resolverFor returns the Resolver for a call, or nil if there is none.
func (o *options) resolverFor(bucket string, call *callOptions) Resolver {
	if call.resolverSet {
		return call.resolver
	}
	return o.resolvers[cmp.Or(bucket, defaultBucket)]
}

// resolve merges sibling versions. The first result holds the merged version, or is empty if the
// Resolver returns ErrDelete. The second result holds the original siblings. If r is nil or there
// are no siblings, resolve returns versions unchanged and a nil second result.
func (r Resolver) resolve(op string, key Key, versions []Version) (one, resolved []Version, err error) {
	if r == nil || len(versions) < 2 {
		return versions, nil, nil
	}
	// The Resolver receives the tombstones too, because only the application knows whether a delete should
	// win. A read never writes the result back, so a faulty Resolver cannot corrupt stored data merely by
	// reading it.
	value, err := r(key, slices.Clone(versions))
	switch {
	case errors.Is(err, ErrDelete):
		return nil, versions, nil
	case err != nil:
		return nil, nil, &Error{
			Op: op, Code: codes.FailedPrecondition, cause: err, sentinels: []error{ErrSiblings},
			Message: fmt.Sprintf("failed to resolve the %d siblings of %v: %v", len(versions), key, err),
		}
	}
	return []Version{{Value: value}}, versions, nil
}

// resolveResult resolves the siblings in a read result.
func (r Resolver) resolveResult(op string, key Key, res *Result) (*Result, error) {
	one, resolved, err := r.resolve(op, key, res.Versions)
	if err != nil {
		return nil, err
	}
	res.Versions, res.Resolved = one, resolved
	return res, nil
}

// resolveItems resolves the siblings of each item on a page, and drops items that resolve to a
// delete.
func (r Resolver) resolveItems(op string, items []Item) []Item {
	if r == nil {
		return items
	}
	left := items[:0]
	for _, item := range items {
		one, resolved, err := r.resolve(op, item.Key, item.Versions)
		if err != nil {
			item.Unresolved = err
		} else {
			item.Versions, item.Resolved = one, resolved
		}
		if len(item.Versions) > 0 {
			left = append(left, item)
		}
	}
	return left
}
