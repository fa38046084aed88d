package typed_test

import (
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/typed"
	"github.com/starling-db/starling/test/memcluster"
)

const bucket = "default"

// wordSet is a set of words, sorted.
type wordSet []string

func union(a, b wordSet) (wordSet, error) {
	all := append(a, b...)
	slices.Sort(all)
	return slices.Compact(all), nil
}

// openClient starts an in-memory cluster and returns a client for it, for use in a synctest bubble.
func openClient(t *testing.T, opts ...client.Option) *client.Client {
	t.Helper()
	cluster := memcluster.Start(t, 3)
	c, err := client.Open(t.Context(), cluster.Addrs(), append(opts, client.DialWith(cluster.Dial))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

func putRaw(t *testing.T, c *client.Client, key client.Key, values ...string) {
	t.Helper()
	for _, value := range values {
		if _, err := c.Put(t.Context(), bucket, key, []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
}

// storedValues returns the item's raw values, without resolving siblings.
func storedValues(t *testing.T, c *client.Client, key client.Key) (values []string) {
	t.Helper()
	r, err := c.Get(t.Context(), bucket, key, client.WithResolver(nil))
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range r.Versions {
		values = append(values, string(v.Value))
	}
	return values
}

func TestTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := openClient(t), t.Context()
		words := typed.Table[wordSet]{Client: c, Bucket: bucket}
		key := client.NewKey("k", "")
		check := func(want ...string) {
			t.Helper()
			if got := storedValues(t, c, key); !slices.Equal(got, want) {
				t.Errorf("stored %q, want %q", got, want)
			}
		}

		got, seen, err := words.Get(ctx, "k")
		if !errors.Is(err, client.ErrNotFound) || got != nil || !seen.IsZero() {
			t.Errorf("before the first write: %v, %v, %v", got, seen, err)
		}
		if _, err := words.Set(ctx, "k", wordSet{"a"}); err != nil {
			t.Fatal(err)
		}
		check(`["a"]`)
		got, seen, err = words.Get(ctx, "k")
		if err != nil || !slices.Equal(got, wordSet{"a"}) || seen.IsZero() {
			t.Errorf("%v, %v, %v", got, seen, err)
		}
		if _, err := words.Put(ctx, "k", wordSet{"b"}, client.WithContext(seen)); err != nil {
			t.Fatal(err)
		}
		check(`["b"]`)
		if _, err := words.Put(ctx, "k", wordSet{"c"}); err != nil {
			t.Fatal(err)
		}
		check(`["b"]`, `["c"]`)

		// Unresolved siblings are an error. Get returns no context, so the caller cannot overwrite
		// values that it has not seen.
		const name = `bucket "default", key "k"`
		got, seen, err = words.Get(ctx, "k")
		if !errors.Is(err, client.ErrSiblings) || !strings.Contains(err.Error(), name) || got != nil || !seen.IsZero() {
			t.Errorf("%v, %v, %v", got, seen, err)
		}
		_, err = words.Update(ctx, "k", func(wordSet, bool) (wordSet, error) { panic("there is no one value") })
		if !errors.Is(err, client.ErrSiblings) || !strings.Contains(err.Error(), name) {
			t.Error(err)
		}

		if _, err := words.Delete(ctx, "k"); err != nil {
			t.Fatal(err)
		}
		check()
		if _, seen, err = words.Get(ctx, "k"); !errors.Is(err, client.ErrNotFound) || seen.IsZero() {
			t.Errorf("Get after a delete must return a context and ErrNotFound: %v, %v", seen, err)
		}
	})
}

// Reads resolve siblings with the call's Resolver, the table's Merge or the client's Resolver, in
// that order of precedence.
func TestResolverPrecedence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, key := t.Context(), client.NewKey("k", "")
		keepOne := func(value string) client.Resolver {
			return func(client.Key, []client.Version) ([]byte, error) { return []byte(value), nil }
		}
		c := openClient(t, client.BucketResolver(bucket, keepOne(`["client"]`)))
		putRaw(t, c, key, `["b","c"]`, `["a","b"]`, `["d"]`)
		merging := typed.Table[wordSet]{Client: c, Bucket: bucket, Merge: union}
		plain := typed.Table[wordSet]{Client: c, Bucket: bucket}
		for _, test := range []struct {
			name  string
			table *typed.Table[wordSet]
			opts  []client.CallOption
			want  wordSet
		}{
			{"table's Merge", &merging, nil, wordSet{"a", "b", "c", "d"}},
			{"client's Resolver", &plain, nil, wordSet{"client"}},
			{"call's Resolver", &merging, []client.CallOption{client.WithResolver(keepOne(`["call"]`))},
				wordSet{"call"}},
		} {
			if got, _, err := test.table.Get(ctx, "k", test.opts...); err != nil || !slices.Equal(got, test.want) {
				t.Errorf("%s: %v, %v, want %v", test.name, got, err, test.want)
			}
		}
		_, seen, err := merging.Get(ctx, "k")
		if err != nil {
			t.Fatal(err)
		}
		if w, err := merging.Put(ctx, "k", wordSet{"all"}, client.WithContext(seen)); err != nil || w.Versions != 1 {
			t.Errorf("a put after a merge leaves siblings: %+v, %v", w, err)
		}
	})
}

func TestUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx, key := openClient(t), t.Context(), client.NewKey("k", "")
		words := typed.Table[wordSet]{Client: c, Bucket: bucket, Merge: union}
		update := func(wantFound bool, change func(wordSet) (wordSet, error)) (*typed.Updated[wordSet], error) {
			return words.Update(ctx, "k", func(s wordSet, found bool) (wordSet, error) {
				if found != wantFound || !found && s != nil {
					t.Errorf("%v, found %v", s, found)
				}
				return change(s)
			})
		}
		add := func(word string) func(wordSet) (wordSet, error) {
			return func(s wordSet) (wordSet, error) { return union(s, wordSet{word}) }
		}
		for i, word := range []string{"b", "a"} {
			if u, err := update(i > 0, add(word)); err != nil || u.Written == nil || len(u.Value) != i+1 ||
				u.Versions != 1 {
				t.Errorf("%+v, %v", u, err)
			}
		}
		u, err := update(true, func(s wordSet) (wordSet, error) { return nil, client.ErrKeep })
		if err != nil || u.Written != nil || !u.Found || !slices.Equal(u.Value, wordSet{"a", "b"}) {
			t.Errorf("keep: %+v, %v", u, err)
		}

		// A concurrent write between the read and the write is merged into the result.
		u, err = update(true, func(s wordSet) (wordSet, error) {
			putRaw(t, c, key, `["z"]`)
			return add("c")(s)
		})
		if err != nil || !slices.Equal(u.Value, wordSet{"a", "b", "c", "z"}) || u.Versions != 1 {
			t.Errorf("with a concurrent write: %+v, %v", u, err)
		}
		if got := storedValues(t, c, key); !slices.Equal(got, []string{`["a","b","c","z"]`}) {
			t.Errorf("stored %q", got)
		}

		enough := errors.New("enough")
		if u, err := update(true, func(wordSet) (wordSet, error) { return nil, enough }); u != nil ||
			!errors.Is(err, enough) {
			t.Errorf("%+v, %v", u, err)
		}
		u, err = update(true, func(wordSet) (wordSet, error) { return nil, client.ErrDelete })
		if err != nil || u.Found || u.Value != nil || len(storedValues(t, c, key)) != 0 {
			t.Errorf("delete: %+v, %v", u, err)
		}
	})
}

// A decoding error identifies the bucket and key, including for siblings and in an Update.
func TestDecodeErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx, key := openClient(t), t.Context(), client.NewKey("ada", "2026")
		words := typed.Table[wordSet]{Client: c, Bucket: bucket, Merge: union}
		item := words.At(key)
		check := func(err error) {
			t.Helper()
			e, ok := errors.AsType[*typed.DecodeError](err)
			if !ok || e.Bucket != bucket || e.Key.String() != key.String() {
				t.Fatalf("%v", err)
			}
			if _, ok := errors.AsType[*json.SyntaxError](err); !ok ||
				!strings.Contains(err.Error(), `bucket "default", key "ada"/"2026": failed to decode`) {
				t.Errorf("%v", err)
			}
		}
		change := func(wordSet, bool) (wordSet, error) { t.Error("called without a value"); return nil, nil }
		for range 2 { // one version, then two
			putRaw(t, c, key, `["a",`)
			got, seen, err := item.Get(ctx)
			check(err)
			if got != nil || !seen.IsZero() {
				t.Errorf("%v, %v", got, seen)
			}
			_, err = item.Update(ctx, change)
			check(err)
		}

		// The Update's write succeeds and creates a sibling. Before the merge, another writer
		// replaces both versions with an undecodable value.
		if _, err := item.Set(ctx, wordSet{"a"}); err != nil {
			t.Fatal(err)
		}
		replaced := make(chan error)
		u, err := item.Update(ctx, func(s wordSet, _ bool) (wordSet, error) {
			putRaw(t, c, key, `["z"]`)
			go func() {
				time.Sleep(time.Millisecond) // fake time, shorter than Update's delay before merging
				_, err := c.Set(ctx, bucket, key, []byte(`["a",`))
				replaced <- err
			}()
			return union(s, wordSet{"b"})
		})
		if err := <-replaced; err != nil {
			t.Fatal(err)
		}
		check(err)
		if u == nil || u.Written == nil || u.Value != nil {
			t.Errorf("want Written set and no Value: %+v", u)
		}
	})
}

// At accepts binary partition keys and sort keys, unlike the methods that take a string.
func TestBinaryKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := openClient(t), t.Context()
		counts := typed.Table[int]{Client: c, Bucket: bucket}
		keys := []client.Key{{Partition: []byte{0xff, 0}}, {
			Partition: []byte{0xff, 0}, Sort: []byte{0},
		}, client.NewKey("k", "")}
		for i, key := range keys {
			if _, err := counts.At(key).Set(ctx, i); err != nil {
				t.Fatal(err)
			}
		}
		for i, key := range keys {
			if n, _, err := counts.At(key).Get(ctx); err != nil || n != i {
				t.Errorf("%v: %d, %v", key, n, err)
			}
		}
		if n, _, err := counts.Get(ctx, "k"); err != nil || n != 2 {
			t.Errorf("%d, %v", n, err)
		}
		if _, err := counts.At(keys[0]).Delete(ctx); err != nil {
			t.Fatal(err)
		}
		if _, _, err := counts.At(keys[0]).Get(ctx); !errors.Is(err, client.ErrNotFound) {
			t.Error(err)
		}
		if n, _, err := counts.At(keys[1]).Get(ctx); err != nil || n != 1 {
			t.Errorf("the item with another sort key: %d, %v", n, err)
		}
	})
}

func TestCodec(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := openClient(t), t.Context()
		decimal := typed.Codec[int]{
			Encode: func(n int) ([]byte, error) {
				if n < 0 {
					return nil, strconv.ErrRange
				}
				return strconv.AppendInt([]byte("n="), int64(n), 10), nil
			},
			Decode: func(b []byte) (int, error) { return strconv.Atoi(strings.TrimPrefix(string(b), "n=")) },
		}
		counts := typed.Table[int]{Client: c, Bucket: bucket, Codec: decimal}
		if _, err := counts.Set(ctx, "k", 7); err != nil {
			t.Fatal(err)
		}
		if got := storedValues(t, c, client.NewKey("k", "")); !slices.Equal(got, []string{"n=7"}) {
			t.Errorf("stored %q", got)
		}
		if n, _, err := counts.Get(ctx, "k"); err != nil || n != 7 {
			t.Errorf("%d, %v", n, err)
		}
		for _, write := range []func() error{
			func() error { _, err := counts.Set(ctx, "k", -1); return err },
			func() error { _, err := counts.Put(ctx, "k", -1); return err },
			func() error {
				_, err := counts.Update(ctx, "k", func(int, bool) (int, error) { return -1, nil })
				return err
			},
		} {
			if err := write(); !errors.Is(err, strconv.ErrRange) ||
				!strings.Contains(err.Error(), `bucket "default", key "k": failed to encode`) {
				t.Errorf("a value that can't be encoded: %v", err)
			}
		}

		for _, half := range []typed.Codec[int]{{Encode: decimal.Encode}, {Decode: decimal.Decode}} {
			counts.Codec = half
			if _, err := counts.Set(ctx, "k", 1); err == nil || !strings.Contains(err.Error(), "must be set together") {
				t.Errorf("half a codec: %v", err)
			}
			if _, _, err := counts.Get(ctx, "k"); err == nil || !strings.Contains(err.Error(), "must be set together") {
				t.Errorf("half a codec: %v", err)
			}
		}
	})
}

func TestUpdateNeedsMergeForAnySiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counts, ctx := typed.Table[int]{Client: openClient(t), Bucket: bucket}, t.Context()
		increment := func(n int, _ bool) (int, error) { return n + 1, nil }
		for key, rival := range map[string]func(int, bool) (int, error){
			"equal": increment, "deleted": func(int, bool) (int, error) { return 0, client.ErrDelete },
		} {
			putRaw(t, counts.Client, client.NewKey(key, ""), "0")
			if _, err := counts.Update(ctx, key, func(n int, _ bool) (int, error) {
				_, err := counts.Update(ctx, key, rival)
				return n + 1, err
			}); err != nil {
				t.Fatal(err)
			}
			if u, err := counts.Update(ctx, key, increment); !errors.Is(err, client.ErrSiblings) {
				t.Errorf("%s: got %+v, %v, want ErrSiblings", key, u, err)
			}
		}
	})
}
