package client_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
)

// unionResolver merges sets of space-separated words.
var unionResolver = client.MergeValues(func(a, b []byte) ([]byte, error) {
	words := append(strings.Fields(string(a)), strings.Fields(string(b))...)
	slices.Sort(words)
	return []byte(strings.Join(slices.Compact(words), " ")), nil
})

var errUnresolvable = errors.New("nobody can merge this")

// failingResolver is a Resolver that always fails.
func failingResolver(client.Key, []client.Version) ([]byte, error) { return nil, errUnresolvable }

// deletingResolver is a Resolver that resolves any siblings to a delete.
func deletingResolver(client.Key, []client.Version) ([]byte, error) { return nil, client.ErrDelete }

func TestGetResolvesSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1), client.BucketResolver(bucket, unionResolver))
		key := client.NewKey("k", "")
		if r := mustGet(t, c, key); r.Found() || r.Resolved != nil {
			t.Fatalf("an item that was never written: %+v", r)
		}
		mustPut(t, c, key, "b")
		if r := mustGet(t, c, key); r.Resolved != nil || r.Versions[0].RequestID.IsZero() {
			t.Fatalf("one version was resolved: %+v", r)
		}
		mustPut(t, c, key, "c a")
		r := mustGet(t, c, key)
		if value, err := r.Value(); err != nil || string(value) != "a b c" {
			t.Fatalf("%q, %v", value, err)
		}
		if len(r.Resolved) != 2 || string(r.Resolved[0].Value) != "b" || !r.Versions[0].RequestID.IsZero() ||
			r.Siblings() {
			t.Fatalf("%+v", r)
		}
		// A read does not write back the resolved value, and a call can disable the Resolver.
		raw, err := c.Get(t.Context(), bucket, key, client.WithResolver(nil))
		if err != nil || !raw.Siblings() || raw.Resolved != nil {
			t.Fatalf("%+v, %v", raw, err)
		}
		r, err = c.Get(t.Context(), bucket, key, client.WithResolver(deletingResolver))
		if err != nil || r.Found() || len(r.Versions) != 0 || len(r.Resolved) != 2 {
			t.Fatalf("%+v, %v", r, err)
		}
		// The context covers the siblings.
		if w := mustPut(t, c, key, "all", client.WithContext(r.Context)); w.Versions != 1 {
			t.Fatalf("%+v", w)
		}
	})
}

func TestGetReturnsResolverError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		key := client.NewKey("k", "")
		mustPut(t, c, key, "a")
		mustPut(t, c, key, "b")
		_, err := c.Get(t.Context(), bucket, key, client.WithResolver(failingResolver))
		var e *client.Error
		if !errors.Is(err, client.ErrSiblings) || !errors.Is(err, errUnresolvable) || !errors.As(err, &e) || e.Op != "get" {
			t.Fatal(err)
		}
		if r := mustGet(t, c, key); !r.Siblings() {
			t.Fatal("one call's resolver was applied to a later call")
		}
	})
}

// A Resolver may reorder its argument without affecting Result.Resolved.
func TestResolverOwnsItsArgument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		key := client.NewKey("k", "s")
		mustPut(t, c, key, "a")
		mustPut(t, c, key, "b")
		reverse := func(k client.Key, siblings []client.Version) ([]byte, error) {
			if k.String() != key.String() {
				t.Errorf("the key is %v", k)
			}
			slices.Reverse(siblings)
			return siblings[0].Value, nil
		}
		r, err := c.Get(t.Context(), bucket, key, client.WithResolver(reverse))
		if err != nil || string(r.Versions[0].Value) != "b" || string(r.Resolved[0].Value) != "a" {
			t.Fatalf("%+v, %v", r, err)
		}
	})
}

// writeSiblingRange writes three items under one partition key and returns their keys. The item with sort key
// n has n concurrent values.
func writeSiblingRange(t *testing.T, c *client.Client) (keys []client.Key) {
	t.Helper()
	for _, sort := range []string{"1", "2", "3"} {
		keys = append(keys, client.NewKey("p", sort))
		for n := range int(sort[0] - '0') {
			mustPut(t, c, keys[len(keys)-1], strings.Repeat("x", n+1))
		}
	}
	return keys
}

// mergeTwoDeleteThree is a Resolver that merges two siblings and resolves three to a delete.
func mergeTwoDeleteThree(key client.Key, siblings []client.Version) ([]byte, error) {
	if len(siblings) == 3 {
		return deletingResolver(key, siblings)
	}
	return unionResolver(key, siblings)
}

func TestBatchGetResolvesSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		keys := writeSiblingRange(t, c)
		o := c.BatchGet(t.Context(), bucket, keys, client.WithResolver(mergeTwoDeleteThree))
		if o[0].Err != nil || o[0].Result.Resolved != nil || string(o[1].Result.Versions[0].Value) != "x xx" ||
			o[2].Result.Found() {
			t.Fatalf("%+v", o)
		}
		o = c.BatchGet(t.Context(), bucket, keys, client.WithResolver(failingResolver))
		if o[0].Err != nil || o[0].Result == nil {
			t.Fatalf("%+v", o[0])
		}
		for _, o := range o[1:] {
			if !errors.Is(o.Err, client.ErrSiblings) || !errors.Is(o.Err, errUnresolvable) || o.Result != nil {
				t.Fatalf("%+v", o)
			}
		}
	})
}

func TestQueryAndScanResolveSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		writeSiblingRange(t, c)
		read := func(what string, limit int, r client.Resolver) (items []client.Item) {
			t.Helper()
			pages := c.Query(t.Context(), bucket, []byte("p"), client.Range{Limit: limit}, client.WithResolver(r))
			if what == "scan" {
				pages = c.Scan(t.Context(), bucket, client.ScanOptions{Limit: limit}, client.WithResolver(r))
			}
			for item, err := range client.Items(pages) {
				if err != nil {
					t.Fatal(what, err)
				}
				items = append(items, item)
			}
			return items
		}
		for _, what := range []string{"query", "scan"} {
			items := read(what, 0, mergeTwoDeleteThree)
			if len(items) != 2 || items[0].Resolved != nil || len(items[1].Resolved) != 2 {
				t.Fatalf("%s: %+v", what, items)
			}
			if v, err := items[1].Value(); err != nil || string(v) != "x xx" {
				t.Fatalf("%s: %q, %v", what, v, err)
			}
			// An item that resolves to a delete is omitted, but still counts toward the limit.
			deleteTwoMergeThree := func(key client.Key, siblings []client.Version) ([]byte, error) {
				if len(siblings) == 2 {
					return deletingResolver(key, siblings)
				}
				return unionResolver(key, siblings)
			}
			if items = read(what, 2, deleteTwoMergeThree); len(items) != 1 {
				t.Fatalf("%s: %+v", what, items)
			}
			// An unresolvable item does not end the iteration.
			items = read(what, 0, failingResolver)
			if len(items) != 3 || items[0].Unresolved != nil || !items[2].Siblings() {
				t.Fatalf("%s: %+v", what, items)
			}
			if _, err := items[1].Value(); !errors.Is(err, errUnresolvable) || !errors.Is(err, client.ErrSiblings) {
				t.Fatalf("%s: %v", what, err)
			}
			items = read(what, 0, nil)
			if _, err := items[1].Value(); err != client.ErrSiblings || len(items) != 3 {
				t.Fatalf("%s: %v of %+v", what, err, items)
			}
		}
		// A keys-only scan has no values to resolve.
		for item, err := range client.Items(
			c.Scan(t.Context(), bucket, client.ScanOptions{KeysOnly: true}, client.WithResolver(failingResolver)),
		) {
			if err != nil || item.Unresolved != nil {
				t.Fatalf("%+v, %v", item, err)
			}
		}
	})
}

func TestBuiltinResolvers(t *testing.T) {
	value := func(s string) client.Version { return client.Version{Value: []byte(s)} }
	tombstone := client.Version{Tombstone: true}
	concat := client.MergeValues(func(a, b []byte) ([]byte, error) { return append(bytes.Clone(a), b...), nil })
	failing := client.MergeValues(func(_, _ []byte) ([]byte, error) { return nil, errUnresolvable })
	for _, test := range []struct {
		name     string
		r        client.Resolver
		siblings []client.Version
		want     string
		err      error
	}{
		{"oldest first", concat, []client.Version{value("a"), value("b"), value("c")}, "abc", nil},
		{"values outlive a tombstone", concat, []client.Version{value("a"), tombstone, value("c")}, "ac", nil},
		{"an empty value is a value", concat, []client.Version{tombstone, value("")}, "", nil},
		{"tombstones alone", concat, []client.Version{tombstone, tombstone}, "", client.ErrDelete},
		{"no merge of one", failing, []client.Version{tombstone, value("a")}, "a", nil},
		{"a merge that fails", failing, []client.Version{value("a"), value("b")}, "", errUnresolvable},
		{"the same", client.SameValue, []client.Version{value("a"), value("a"), value("a")}, "a", nil},
		{"not the same", client.SameValue, []client.Version{value("a"), value("a"), value("b")}, "",
			client.ErrSiblings},
		{"an empty value is no tombstone", client.SameValue, []client.Version{value(""), tombstone}, "",
			client.ErrSiblings},
		{"the same delete", client.SameValue, []client.Version{tombstone, tombstone}, "", client.ErrDelete},
	} {
		got, err := test.r(client.NewKey("k", ""), test.siblings)
		if !errors.Is(err, test.err) || string(got) != test.want {
			t.Errorf("%s: %q, %v", test.name, got, err)
		}
	}
}
