package console_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestPagesWithOneOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		b := newBrowserOfNodes(t, 5, client.Bucket{Name: "notes"})
		var key string
		var owners []int // the console's node is not among them
		for i := 0; owners == nil || slices.Contains(owners, 0); i++ {
			key = fmt.Sprint(i)
			owners, _ = b.cluster.Owners("notes", []byte(key))
		}
		b.put("notes", key, "", "call Bob")
		item := "/key?bucket=notes&key=" + key
		want := func(path, page string, texts ...string) {
			if mismatch := textMismatch(page, texts); mismatch != "" {
				t.Errorf("%s: %s", path, mismatch)
			}
		}
		want(item, b.open(item, nil), "call Bob", "!stale", "!one owner")
		b.cluster.Stop(owners[1])
		b.cluster.Stop(owners[2])
		time.Sleep(30 * time.Second)

		_, page := b.load(item, nil)
		want(item, page, "call Bob", "This result is stale")
		for path, text := range map[string]string{
			item + "&sort=missing": "No value", "/partition?bucket=notes&key=" + key: "call Bob", "/items?bucket=notes": "call Bob",
		} {
			_, page := b.load(path, nil)
			want(path, page, "too few owners answered", "!No value", "!No items were found")
			page = b.follow(findLink(page, "Accept the answer of one owner"))
			want(path, page, text, "may lack acknowledged writes", "!never written")
		}
	})
}
