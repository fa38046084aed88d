package console_test

import (
	"fmt"
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func (c secureCluster) enableBackups() {
	must(0, c.admin.SetArchiving(c.t.Context(), true))
	time.Sleep(15 * time.Second)
}

// linkTarget returns the URL of the first link with the given text.
func linkTarget(t *testing.T, page, text string) string {
	t.Helper()
	target := targetPattern.FindStringSubmatch(findLink(page, text))
	if target == nil {
		t.Fatalf("the page has no link %q:\n%s", text, page)
	}
	return html.UnescapeString(target[2])
}

func TestHistoryNeedsBackupsAndPermissions(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, 1)
		ctx, key := t.Context(), client.NewKey("a<mark>", "\xff")
		const item = "/key?form=hex&key=613c6d61726b3e&sort=ff"
		c.wantPage("reader", item, 200, "Backups are off", "!/history")
		c.enableBackups()
		must(c.admin.Set(ctx, "", key, []byte(`{"secret":"</pre><mark>"}`)))
		time.Sleep(2 * time.Second)
		must(c.admin.Delete(ctx, "", key))
		time.Sleep(5 * time.Second)
		path := linkTarget(t, c.wantPage("reader", item, 200, "No value", "!secret"), "Show the history of this item")

		must(0, c.admin.GrantRights(ctx, []client.Grant{
			{To: "both", Right: client.PermissionManage, Bucket: "default"},
			{To: "both", Right: client.PermissionRead, Bucket: "default", Prefix: []byte("a")},
		}))
		page := c.wantPage("both", path, 200, "!<mark", html.EscapeString("{\n  \"secret\": \"</pre><mark>\"\n}"))
		if deleted := strings.Index(page, "<h2>deleted"); deleted < 0 || deleted > strings.Index(page, "<h2>written") {
			t.Errorf("the page does not list the delete first:\n%s", page)
		}
		c.wantPage("both", "/history?key=b", 403, "lacks the read permission")
		c.wantPage("reader", path, 403, "lacks the manage permission", "!secret")
		c.wantPage("manager", path, 403, "lacks the read permission", "!secret")
		c.wantPage("viewer", path, 403, "lacks the read permission", "!secret")
		for _, invalid := range []string{path + "&period=1y", path + "&to=yesterday", path + "&to=2999-01-01T00:00:00Z", "/history"} {
			c.wantPage("admin", invalid, 400, "!secret")
		}
	})
}

func TestHistoryPagesListEachChangeOfADroppedBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, 1)
		_, _, err := c.admin.CreateBucket(t.Context(), client.Bucket{Name: "b"})
		must(0, err)
		c.enableBackups()
		var want []string
		for i := range 30 {
			want = slices.Insert(want, 0, fmt.Sprint("value-", i))
			must(c.admin.Set(t.Context(), "b", client.NewKey("k", ""), []byte(want[0])))
			time.Sleep(time.Second)
		}
		must(0, c.admin.DropBucket(t.Context(), "b"))
		time.Sleep(15 * time.Second)
		first := c.wantPage("admin", "/history?bucket=b&key=k", 200, "bucket-dropped")
		second := c.wantPage("admin", linkTarget(t, first, "Earlier changes"), 200, "!Earlier changes")
		if got := regexp.MustCompile(`value-\d+`).FindAllString(first+second, -1); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
