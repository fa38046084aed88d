package typed_test

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/client/sortkey"
	"github.com/starling-db/starling/client/typed"
	"github.com/starling-db/starling/test/long"
)

func numberedKey(n int64) client.Key { return client.Key{Partition: []byte("p"), Sort: sortkey.Int(n)} }

// writeMixedItems writes a value, an undecodable value, siblings and an undecodable sibling.
func writeMixedItems(t *testing.T, c *client.Client) {
	putRaw(t, c, numberedKey(-1), `["a"]`)
	putRaw(t, c, numberedKey(9), `?`)
	putRaw(t, c, numberedKey(10), `["c"]`, `["b"]`)
	putRaw(t, c, numberedKey(256), `["d"]`, `?`)
}

// describeValue summarizes the result of a Value method for the item with the given key.
func describeValue(key client.Key, item interface{ Value() (wordSet, error) }) string {
	value, err := item.Value()
	if e, ok := errors.AsType[*typed.DecodeError](err); ok && e.Key.String() == key.String() {
		return "undecodable"
	}
	switch {
	case errors.Is(err, client.ErrSiblings):
		return "siblings"
	case errors.Is(err, client.ErrNotFound):
		return "deleted"
	case errors.Is(err, client.ErrInvalidArgument):
		return "invalid"
	case err != nil:
		return err.Error()
	}
	return strings.Join(value, "")
}

func TestQueryAndScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := openClient(t), t.Context()
		writeMixedItems(t, c)
		check := func(pages iter.Seq2[typed.Page[wordSet], error], want ...string) {
			t.Helper()
			var got []string
			for entry, err := range new(typed.Table[wordSet]).Entries(pages) {
				if err != nil {
					got = append(got, "failed")
					continue
				}
				got = append(got, describeValue(entry.Key, entry))
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		words := typed.Table[wordSet]{Client: c, Merge: union}
		check(words.Query(ctx, "p", client.Range{}), "a", "undecodable", "bc", "undecodable")
		check(words.Scan(ctx, client.ScanOptions{}), "a", "undecodable", "bc", "undecodable")
		check(words.Scan(ctx, client.ScanOptions{KeysOnly: true, Limit: 1}), "invalid")
		check(words.Query(ctx, "p", client.Range{From: sortkey.Int(10)}, client.WithResolver(nil)),
			"siblings", "siblings")
		check(words.Query(ctx, "", client.Range{}), "failed")

		var resume []byte
		for page := range words.Query(ctx, "p", client.Range{Limit: 2}) {
			resume = page.Resume
		}
		for entry := range words.Entries(words.Query(ctx, "p", client.Range{Resume: resume})) {
			if _, err := words.At(entry.Key).Put(ctx, wordSet{"new"}, client.WithContext(entry.Context)); err != nil {
				t.Fatal(err)
			}
			break
		}
		check(words.Query(ctx, "p", client.Range{}), "a", "undecodable", "new", "undecodable")
	})
}

func TestWatch(t *testing.T) {
	long.Test(t)
	c := clienttest.Start(t, clienttest.Options{Nodes: 1, Archive: true}).Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	writeMixedItems(t, c)
	words := typed.Table[wordSet]{Client: c, Merge: union}
	got, want := map[int64]string{}, map[int64]string{-1: "deleted", 9: "undecodable", 10: "bc", 256: "undecodable"}
	for changes, err := range words.Watch(ctx, client.WatchOptions{Beginning: true}) {
		if err != nil {
			t.Fatalf("got %v and error %v, want %v", got, err, want)
		}
		for _, event := range changes.Events {
			got[sortkey.NewDecoder(event.Key.Sort).Int()] = describeValue(event.Key, event)
		}
		if maps.Equal(got, want) {
			return
		}
		if got[-1] == "a" && !changes.Until.IsZero() {
			if _, err := words.At(numberedKey(-1)).Delete(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Fatal("the feed ended without an error")
}
