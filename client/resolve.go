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

var (
	// ErrKeep leaves the item as it is. The function of an Update can return it.
	ErrKeep = errors.New("keep the item as it is")
	// ErrDelete deletes the item. A Resolver and the function of an Update can return it.
	ErrDelete = errors.New("delete the item")
)

// Resolver turns the siblings of an item into one value. It gets two or more versions, in the order in which they were
// written. One of them may be a tombstone: one client deleted the item while another one wrote it. If the Resolver returns
// ErrDelete, the item counts as deleted. With any other error the siblings stay unresolved. A Resolver may run in several
// goroutines at the same time.
//
// Many clients resolve the same siblings, some of them several times. They also resolve siblings that other clients have
// already resolved. All clients get the same result in the end only if the function has no side effects and
//   - always returns the same value for the same siblings. It must not use a clock, random numbers or other data, and must
//     always encode the same data as the same bytes (sort data that has no order);
//   - returns the same value if it merges two equal values. A sum of siblings would count a value twice that was merged twice;
//   - keeps all information of all siblings. What it leaves out is lost with the next write, even if it was acknowledged.
//
// A union of sets brings back elements that one side removed: store removed elements in the value, too.
type Resolver func(key Key, siblings []Version) (value []byte, err error)

// MergeValues returns a Resolver that merges the values of siblings one after the other, beginning with the oldest. It ignores
// a tombstone among them: the client that wrote a value had not seen the delete, so the value stays. If merge is associative,
// commutative and idempotent (a union, a maximum, a CRDT), all clients get the same value.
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

// SameValue is a Resolver for siblings with equal values, which occur when two clients write the same value. If the values
// differ, it fails with ErrSiblings.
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

// BucketResolver sets the Resolver for all reads and updates of a bucket. WithResolver overrides it for one call. Reads write
// nothing: the siblings stay stored until a client writes with the context of such a read, as Update does.
// The names "" and "default" refer to the same bucket.
func BucketResolver(bucket string, r Resolver) Option {
	return func(o *options) {
		o.resolvers = maps.Clone(o.resolvers)
		if o.resolvers == nil {
			o.resolvers = make(map[string]Resolver)
		}
		o.resolvers[cmp.Or(bucket, defaultBucket)] = r
	}
}

// WithResolver sets the Resolver of a Get, BatchGet, Query, Scan or Update. It overrides BucketResolver. If r is nil, the call
// does not resolve siblings.
func WithResolver(r Resolver) CallOption {
	return func(o *callOptions) { o.resolver, o.resolverSet = r, true }
}

// resolverOf is the Resolver of one call; nil if there is none.
func (c *Client) resolverOf(bucket string, o *callOptions) Resolver {
	if o.resolverSet {
		return o.resolver
	}
	return c.resolvers[cmp.Or(bucket, defaultBucket)]
}

// resolve makes one version of several, none if that is a deletion. resolved are the versions that it was made of,
// nil if there was nothing to resolve.
func (r Resolver) resolve(op string, key Key, versions []Version) (one, resolved []Version, err error) {
	if r == nil || len(versions) < 2 {
		return versions, nil, nil
	}
	value, err := r(key, slices.Clone(versions))
	switch {
	case errors.Is(err, ErrDelete):
		return nil, versions, nil
	case err != nil:
		return nil, nil, &Error{
			Op: op, Code: codes.FailedPrecondition, cause: err, matches: []error{ErrSiblings},
			Message: fmt.Sprintf("can't resolve the %d siblings of %v: %v", len(versions), key, err),
		}
	}
	return []Version{{Value: value}}, versions, nil
}

// result resolves the siblings of one item that was read.
func (r Resolver) result(op string, key Key, res *Result) (*Result, error) {
	one, resolved, err := r.resolve(op, key, res.Versions)
	if err != nil {
		return nil, err
	}
	res.Versions, res.Resolved = one, resolved
	return res, nil
}

// items resolves the siblings of a page, where it can. Items that are deleted by that are left out.
func (r Resolver) items(op string, items []Item) []Item {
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
