package console_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/test/fake/manynodes"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// wantText checks that an element shows text, and that no stored markup has become an element.
func (b *browser) wantText(selector, text string) {
	b.Helper()
	b.waitForText(selector, text)
	if evalJS[bool](b, `document.querySelector('mark') !== null`) {
		b.Errorf("stored text became an element on %s", evalJS[string](b, `location.href`))
	}
}

// TestPagesAboutThePast checks the events, the slow requests, the conflicts and the history of an item, with
// markup in the bucket's name, the key and the values.
func TestPagesAboutThePast(t *testing.T) {
	b := openBrowser(t)
	ctx, dir, keyFile := t.Context(), t.TempDir(), filepath.Join(t.TempDir(), "key")
	binary := buildServer(t)
	if out, err := exec.Command(binary, "backup", "init", dir, "--key", keyFile).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	cluster, c := startRealClusterWith(t, binary, "--archive", dir, "--archive-key", keyFile, "--slow-request", "1us")
	for _, name := range []string{"drafts", markup} {
		_, _, err := c.CreateBucket(ctx, client.Bucket{Name: name})
		must(0, err)
	}
	must(c.Indexes(markup).Create(ctx, "by-note", []client.IndexField{{Pointer: "/note"}}))
	must(0, errors.Join(c.DropBucket(ctx, "drafts"), c.SetArchiving(ctx, true)))
	key := client.NewKey(markup, "cart")
	document := fmt.Sprintf(`{"note":%q,"id":12345678901234567890123,"id":1.10,"lines":[{"tea":"\u00fc"}]}`, markup)
	for _, write := range []func() (*client.Written, error){
		func() (*client.Written, error) { return c.Set(ctx, markup, key, []byte(markup), client.TTL(time.Hour)) },
		func() (*client.Written, error) { return c.Delete(ctx, markup, key) },
		func() (*client.Written, error) { return c.Set(ctx, markup, key, []byte(document)) },
		func() (*client.Written, error) { return c.Put(ctx, markup, key, []byte("\x00<mark>")) },
	} {
		time.Sleep(2 * time.Second) // the history merges the changes of one second
		must(write())
	}
	must(c.Put(ctx, markup, client.NewKey(markup, "order"), []byte(document)))
	must(c.Get(ctx, markup, key))
	time.Sleep(2 * time.Second)

	base := "http://" + cluster.Servers[0].HTTP
	item := url.Values{"bucket": {markup}, "key": {markup}, "sort": {"cart"}}.Encode()
	for path, text := range map[string]string{"/events": "drop bucket", "/slow": "put in " + markup, "/conflicts?" + item: "cart"} {
		b.do(chromedp.Navigate(base + path))
		b.wantText("table", text)
		b.wantText("main", markup)
	}
	b.emulateDisplay("light", 1280)
	b.do(chromedp.Navigate(base + "/key?" + item))
	const indented = "\n  \"id\": 12345678901234567890123,\n  \"id\": 1.10,\n  \"lines\": [\n    {\n      \"tea\": \"\\u00fc\"\n"
	b.wantText("pre", indented)
	b.tabTo(`a[href^="/history"]`)
	b.do(chromedp.KeyEvent(kb.Enter))
	for _, text := range []string{indented, markup, "deleted", "Sibling"} {
		b.wantText(".history", text)
	}
	b.do(chromedp.Navigate(base + "/items?" + item))
	b.tabTo(".items summary")
	b.do(chromedp.KeyEvent(kb.Enter))
	b.wantText("details[open] pre", indented)
	for _, width := range []int64{1280, 390} {
		b.emulateDisplay("light", width)
		b.saveScreenshot(fmt.Sprint("unfolded-light-", width))
	}
	b.checkPages(base, "", map[string]string{
		"events": "/events", "slow": "/slow", "conflicts": "/conflicts?" + item, "item": "/key?" + item,
		"history": "/history?" + item, "overview": "/",
	})
}

// markupUsers is a cluster whose nodes report markup as user names, which no real user can have.
type markupUsers struct{ *manynodes.Cluster }

var markupUser = markup + strings.Repeat("u", 64)

func (c markupUsers) Activity(ctx context.Context, s client.ActivityScope, _ ...client.CallOption) (*client.Activity, error) {
	a := must(c.Cluster.Activity(ctx, s))
	if s.BucketEvents {
		a.BucketEvents.Events = a.BucketEvents.Events[:4]
		a.BucketEvents.Events[0].User = markupUser
	}
	return a, nil
}

func (c markupUsers) SlowRequests(ctx context.Context, _ ...client.CallOption) (*client.SlowRequests, error) {
	slow := must(c.Cluster.SlowRequests(ctx))
	slow.Requests = slow.Requests[:4]
	slow.Requests[0].User = markupUser
	return slow, nil
}

func TestUserNamesStayText(t *testing.T) {
	c := must(manynodes.New(5, 16))
	o := c.ConsoleOptions()
	o.Cluster = markupUsers{c}
	server := httptest.NewServer(console.New(o))
	t.Cleanup(server.Close)
	b := openBrowser(t)
	paths := map[string]string{"events": "/events", "slow": "/slow"}
	for _, path := range paths {
		b.do(chromedp.Navigate(server.URL + path))
		b.wantText(`[data-l="User"]`, markupUser)
	}
	b.checkPages(server.URL, "", paths)
}
