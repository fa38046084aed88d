package client_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
)

// wantIndexKeys checks the partition keys that a query returns, in both directions and with several page
// sizes. wantReverse is the result of the reverse query.
func wantIndexKeys(t *testing.T, x client.Indexes, name string, r client.IndexRange, want, wantReverse string) {
	t.Helper()
	for _, r.Limit = range []int{0, 1, 2} {
		for _, r.Reverse = range []bool{false, true} {
			items, err := queryIndex(t, x, name, r)
			var keys []string
			for _, item := range items {
				keys = append(keys, string(item.Key.Partition))
			}
			if want := map[bool]string{false: want, true: wantReverse}[r.Reverse]; err != nil || strings.Join(keys, " ") != want {
				t.Errorf("%s, limit %d, reverse %t: got %v, %v; want %s", name, r.Limit, r.Reverse, keys, err, want)
			}
		}
	}
}

// manyTags returns a JSON array of the given tags and n others, which sort between "t" and "u".
func manyTags(n int, tags ...string) string {
	for i := range n {
		tags = append(tags, fmt.Sprint("t", i))
	}
	text, _ := json.Marshal(tags)
	return string(text)
}

func TestIndexFindsItemsWithManyElements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		x := c.Indexes(bucket)
		put := func(key, value string) { mustPut(t, c, client.NewKey(key, ""), value) }
		put("before", manyTags(index.MaxElements, "b", "go", "x"))
		put("257", manyTags(255, "c", "w"))
		buildIndex(t, x, "tags", client.IndexField{Pointer: "/*"})
		buildIndex(t, x, "pairs", client.IndexField{Pointer: "/*"}, client.IndexField{Pointer: "/*"})
		put("after", manyTags(index.MaxElements, "d", "z"))
		put("few", manyTags(0, "a", "y"))
		put("long", manyTags(0, "e"+strings.Repeat("e", 5000), "v"))
		put("siblings", manyTags(index.MaxElements, "f"))
		put("siblings", manyTags(0, "u"))
		cluster.Nodes[2].Stop()

		for _, name := range []string{"tags", "pairs"} {
			wantIndexKeys(t, x, name, client.IndexRange{},
				"few before 257 after long siblings", "after few before 257 long siblings")
			wantIndexKeys(t, x, name, client.IndexRange{Equal: []string{"go"}}, "before", "before")
			wantIndexKeys(t, x, name, client.IndexRange{Prefix: "ee"}, "long", "long")
			wantIndexKeys(t, x, name, client.IndexRange{Equal: []string{"absent"}}, "", "")
		}
		wantIndexKeys(t, x, "pairs", client.IndexRange{Equal: []string{"t7"}, To: &client.IndexBound{Value: "d"}},
			"before 257 after", "after 257 before")
	})
}

func TestIndexFindsItemsWithExtremeFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 1))
		x := c.Indexes(bucket)
		buildIndex(t, x, "urls", client.IndexField{Pointer: "/site"}, client.IndexField{Pointer: "/url"})
		buildIndex(t, x, "sizes", client.IndexField{Pointer: "/size", Type: client.IndexNumber})
		long := strings.Repeat("x", 5000)
		keys := []string{"deep", "first", "second", "huge", "last"}
		for i, fields := range []string{
			`"url":"a","size":1e-99999,"other":` + strings.Repeat("[", 5000) + strings.Repeat("]", 5000),
			`"url":"` + long + `1","size":1`,
			`"url":"` + long + `2","size":1.` + strings.Repeat("1", 5000),
			`"url":"` + strings.Repeat("x", 2*index.MaxTermBytes) + `","size":1e99999`,
			`"url":"y","size":1e99999999999999999999`,
		} {
			mustPut(t, c, client.NewKey(keys[i], ""), `{"site":"a",`+fields+`}`)
		}
		ascending := strings.Join(keys, " ")
		slices.Reverse(keys)
		descending := strings.Join(keys, " ")
		wantIndexKeys(t, x, "urls", client.IndexRange{Equal: []string{"a"}}, ascending, descending)
		wantIndexKeys(t, x, "urls", client.IndexRange{Equal: []string{"a", long + "2"}}, "second", "second")
		wantIndexKeys(t, x, "urls", client.IndexRange{Equal: []string{"a"}, Prefix: long + "x"}, "huge", "huge")
		wantIndexKeys(t, x, "sizes", client.IndexRange{From: &client.IndexBound{Value: "0", Exclusive: true}}, ascending, descending)
	})
}
