package integration

import (
	"context"
	"errors"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// quorumCall makes one kind of call for the item k in the bucket b.
type quorumCall func(opts ...client.CallOption) error

func callError[T any](_ T, err error) error { return err }

func firstPageError[T any](pages iter.Seq2[T, error]) error {
	for _, err := range pages {
		if err != nil {
			return err
		}
	}
	return nil
}

func quorumCalls(ctx context.Context, db *client.Client, policy client.Conflict) map[string]quorumCall {
	k := client.NewKey("k", "")
	if policy == client.ConflictCounter {
		return map[string]quorumCall{
			"add":   func(o ...client.CallOption) error { return callError(db.Counter("b", k).Add(ctx, 1, o...)) },
			"value": func(o ...client.CallOption) error { return callError(db.Counter("b", k).Value(ctx, o...)) },
		}
	}
	keys, items := []client.Key{k, client.NewKey("k", "2")}, []client.PutItem{{Key: k}, {Key: client.NewKey("k", "2")}}
	return map[string]quorumCall{
		"get":          func(o ...client.CallOption) error { return callError(db.Get(ctx, "b", k, o...)) },
		"put":          func(o ...client.CallOption) error { return callError(db.Put(ctx, "b", k, nil, o...)) },
		"set":          func(o ...client.CallOption) error { return callError(db.Set(ctx, "b", k, nil, o...)) },
		"delete":       func(o ...client.CallOption) error { return callError(db.Delete(ctx, "b", k, o...)) },
		"batch get":    func(o ...client.CallOption) error { return db.BatchGet(ctx, "b", keys, o...)[0].Err },
		"batch put":    func(o ...client.CallOption) error { return db.BatchPut(ctx, "b", items, o...)[0].Err },
		"batch delete": func(o ...client.CallOption) error { return db.BatchDelete(ctx, "b", keys, o...)[0].Err },
		"query": func(o ...client.CallOption) error {
			return firstPageError(db.Query(ctx, "b", k.Partition, client.Range{}, o...))
		},
		"scan": func(o ...client.CallOption) error {
			return firstPageError(db.Scan(ctx, "b", client.ScanOptions{}, o...))
		},
	}
}

// wantSloppyOutcomes checks that the calls count fallbacks. With one live owner, those that need two still fail,
// but for that reason and not for a lack of live replicas.
func wantSloppyOutcomes(t *testing.T, db *client.Client, policy client.Conflict, opts ...client.CallOption) {
	t.Helper()
	for name, call := range quorumCalls(t.Context(), db, policy) {
		if policy != client.ConflictCounter { // a get needs no second owner if it finds a value
			must(t, callError(db.Put(t.Context(), "b", client.NewKey("k", ""), nil, opts...)))
		}
		needsOwners := name == "value" || name == "query" || name == "scan" ||
			strings.HasSuffix(name, "delete") && policy != client.ConflictLWW
		if err := call(opts...); needsOwners && !lacksOwners(err) || !needsOwners && err != nil {
			t.Errorf("sloppy %s: %v", name, err)
		}
	}
}

// With two of three owners down, only a sloppy quorum can succeed. The client sends no mode unless it has
// an option, like every released client.
func TestStrictBucketCountsOnlyOwners(t *testing.T) {
	for _, policy := range []client.Conflict{client.ConflictSiblings, client.ConflictLWW, client.ConflictCounter} {
		t.Run(policy.String(), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c, ctx := newCluster(t, testcluster.Options{Nodes: 5}), t.Context()
				_, _, err := c.ClientAt(0).CreateBucket(ctx, client.Bucket{Name: "b", Conflict: policy, Strict: true})
				must(t, err)
				owners, fallbacks := c.Owners("b", []byte("k"))
				c.Stop(owners[0])
				c.Stop(owners[1])
				time.Sleep(10 * time.Second)
				for _, db := range []*client.Client{c.ClientAt(owners[2]), c.ClientAt(fallbacks[0])} {
					for name, call := range quorumCalls(ctx, db, policy) {
						if err := call(client.Timeout(time.Second)); !errors.Is(err, client.ErrUnavailable) {
							t.Errorf("%s without a mode: %v", name, err)
						}
					}
					wantSloppyOutcomes(t, db, policy, client.Sloppy())
				}
				db := c.ClientAt(fallbacks[0])
				must(t, callError(db.AlterBucket(ctx, "b", client.BucketChange{Mode: client.ModeSloppy})))
				wantSloppyOutcomes(t, db, policy)
			})
		})
	}
}
