package console_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/test/fake/manynodes"
	"github.com/starling-db/starling/test/proctest"
)

// pages maps screenshot names to the paths of all pages. NODE is a placeholder for a node name.
var pages = map[string]string{
	"overview": "/", "nodes": "/nodes", "node": "/nodes/NODE", "ring": "/ring?node=NODE&partition=7", "buckets": "/buckets", "key": "/key",
	"item": "/key?key=cart:42", "changes": "/changes", "tasks": "/tasks", "backups": "/backups", "access": "/access?name=team", "nowhere": "/nodes?name=nobody",
	"top": "/top", "events": "/events", "conflicts": "/conflicts?bucket=sessions", "slow": "/slow",
}

// checkPages checks every page in both color schemes, at desktop and phone widths.
func checkPages(t *testing.T, base, node string, more map[string]string) {
	openBrowser(t).checkPages(base, node, pages, more)
}

// checkPages is like the function checkPages, but checks only the given pages.
func (b *browser) checkPages(base, node string, groups ...map[string]string) {
	for scheme, widths := range map[string][]int64{"light": {1280, 390}, "dark": {1280, 360}} {
		for _, width := range widths {
			b.emulateDisplay(scheme, width)
			for _, some := range groups {
				for name, path := range some {
					name = fmt.Sprintf("%s-%s-%d", name, scheme, width)
					faults := b.loadAndCheck(base + strings.ReplaceAll(path, "NODE", node))
					b.saveScreenshot(name)
					if scheme == "light" && width == 1280 {
						faults = append(faults, b.checkAccessibility()...)
					}
					for _, fault := range faults {
						b.Errorf("%s: %s", name, fault)
					}
				}
			}
		}
	}
}

// TestChecksDetectDefects verifies the page checks themselves, on a page that has each kind of defect.
func TestChecksDetectDefects(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'")
		_, _ = io.WriteString(w, `<!doctype html><title>x</title><link rel="icon" href="data:,"><p style="color: #999">pale</p><p style="width: 500px">wide</p>
<button></button><a href="/" tabindex="-1">not there</a><script>alert(1)</script>`)
	}))
	t.Cleanup(server.Close)
	b := openBrowser(t)
	b.emulateDisplay("light", 360)
	found := strings.Join(append(b.loadAndCheck(server.URL), b.checkAccessibility()...), "\n")
	for _, want := range []string{"scrolls sideways: it is 508 wide", `contrast 2.85 of "pale"`, "Content Security Policy", "a button has no name", "does not reach <a href"} {
		if !strings.Contains(found, want) {
			t.Errorf("no reported problem contains %q:\n%s", want, found)
		}
	}
}

// TestLargeClusterPages checks the pages of a large fake cluster that is rebalancing and has many kinds of
// faults.
func TestLargeClusterPages(t *testing.T) {
	c, err := manynodes.New(500, 4096)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(console.New(c.ConsoleOptions()))
	t.Cleanup(server.Close)
	checkPages(t, server.URL, c.NodeNames()[3],
		map[string]string{
			"login": "/login", "task": "/tasks/n1-1", "own": "/nodes/" + c.NodeNames()[0], "history": "/history?key=cart:42",
		})
}

// startRealCluster starts five server processes and writes an item with siblings.
func startRealCluster(t *testing.T) (*spawn.Cluster, *client.Client) {
	t.Helper()
	return startRealClusterWith(t, buildServer(t))
}

func buildServer(t *testing.T) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "starling")
	if err := proctest.Build("../../..", "cmd/starling", binary); err != nil {
		t.Fatal(err)
	}
	return binary
}

// startRealClusterWith is like startRealCluster, and passes args to each server.
func startRealClusterWith(t *testing.T, binary string, args ...string) (*spawn.Cluster, *client.Client) {
	t.Helper()
	cluster, err := spawn.NewCluster(spawn.Options{Nodes: 5, Name: "webshop", Binary: binary, Dir: t.TempDir(), Args: args})
	if err != nil {
		t.Fatal(err)
	}
	var addrs []string
	for _, s := range cluster.Servers {
		if err := s.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Kill)
		addrs = append(addrs, s.Client)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var c *client.Client
	for {
		if c == nil {
			c, _ = client.Open(ctx, addrs[:1]) // retried until the node is listening
		}
		if c != nil {
			s, err := c.Status(ctx)
			ready := 0
			for i := 0; err == nil && i < len(s.Nodes); i++ {
				if s.Nodes[i].Ready {
					ready++
				}
			}
			if ready == len(addrs) {
				break
			}
		}
		if ctx.Err() != nil {
			t.Fatal("the cluster is not ready")
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Cleanup(func() { _ = c.Close() }) // never fails
	for i := range 2 {
		if _, err := c.Put(ctx, "default", client.NewKey("cart:42", ""), fmt.Appendf(nil, `{"apples": %d}`, i+2)); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: "sessions", Conflict: client.ConflictLWW}); err != nil {
		t.Fatal(err)
	}
	return cluster, c
}

// TestOverviewShowsDeadNode kills one of five real nodes while the overview page is open. The page
// must show the failure and its remedy within two seconds after the serving node detects it.
func TestOverviewShowsDeadNode(t *testing.T) {
	cluster, c := startRealCluster(t)
	base := "http://" + cluster.Servers[0].HTTP
	b := openBrowser(t)
	b.emulateDisplay("light", 1280)
	if faults := b.loadAndCheck(base + "/"); len(faults) > 0 {
		t.Error(faults)
	}
	if shown := evalJS[int](b, `document.querySelectorAll('.nodes tbody tr').length`); shown != 5 {
		t.Errorf("the page shows %d nodes", shown)
	}
	cluster.Servers[4].Kill()
	var noticed time.Time
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		s, err := c.Status(t.Context(), client.LocalOnly())
		if err == nil && noticed.IsZero() {
			for _, n := range s.Nodes {
				if n.Name == "n5" && n.Liveness == client.Dead {
					noticed = time.Now()
				}
			}
		}
		if strings.Contains(evalJS[string](b, `document.querySelector('.findings')?.textContent ?? ''`),
			"starling cluster replace n5") {
			break
		}
		if time.Now().After(deadline) {
			t.Fatal("the page does not say that n5 is dead")
		}
	}
	if took := time.Since(noticed); noticed.IsZero() || took > 2*time.Second {
		t.Errorf("the page showed the failure %v after the node detected it", took)
	}
	if faults := b.takeLoggedErrors(); len(faults) > 0 {
		t.Error(faults)
	}
	b.awaitCharts()
	checkPages(t, base, "n5", map[string]string{"peer": "/nodes/n2"})
}

// TestHealthyClusterPages checks the pages of five real nodes without a fault.
func TestHealthyClusterPages(t *testing.T) {
	cluster, _ := startRealCluster(t)
	base := "http://" + cluster.Servers[0].HTTP
	b := openBrowser(t)
	b.do(chromedp.Navigate(base))
	b.awaitCharts()
	checkPages(t, base, "n2", nil)
}

// awaitCharts waits until the open page has enough samples to draw a chart.
func (b *browser) awaitCharts() {
	b.Helper()
	for deadline := time.Now().Add(time.Minute); !evalJS[bool](b, `document.querySelector('.plot') !== null`); {
		if time.Now().After(deadline) {
			b.Fatal("the page has no charts")
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// TestCopyCommand copies a command with the keyboard and pastes it into a form. It covers both the
// Clipboard API and the fallback for pages that are served over plain HTTP.
func TestCopyCommand(t *testing.T) {
	c, err := manynodes.New(5, 16)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(console.New(c.ConsoleOptions()))
	t.Cleanup(server.Close)
	b := openBrowser(t)
	for _, test := range []struct{ path, prepare, want string }{
		{"/nodes", `true`, "starling status"},
		{"/access", `delete Navigator.prototype.clipboard`, "starling user list"},
	} {
		b.do(chromedp.Navigate(server.URL + test.path))
		evalJS[bool](b, test.prepare)
		evalJS[bool](b, `document.querySelector('footer .copy').focus(), true`)
		b.do(chromedp.KeyEvent(kb.Enter))
		deadline := time.Now().Add(10 * time.Second)
		for evalJS[string](b, `document.activeElement.textContent`) != "Copied" {
			if time.Now().After(deadline) {
				t.Fatalf("%s: the button does not confirm the copy", test.path)
			}
		}
		evalJS[bool](b, `document.querySelector('input[name="name"]').focus(), true`)
		paste := input.DispatchKeyEventParams{Type: "keyDown", Commands: []string{"paste"}}
		if _, err := chromedp.Call(b.ctx, input.DispatchKeyEvent, paste); err != nil {
			t.Fatal(err)
		}
		if got := evalJS[string](b, `document.activeElement.value`); got != test.want {
			t.Errorf("%s: pasted %q, want %q", test.path, got, test.want)
		}
	}
}

// TestKeyboardNavigation performs common tasks with the keyboard only: it looks up an item with siblings,
// applies the displayed plan to add a node, and waits for the rebalance to finish.
func TestKeyboardNavigation(t *testing.T) {
	cluster, _ := startRealCluster(t)
	sixth, err := cluster.NewServer("n6")
	if err == nil {
		err = sixth.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(sixth.Kill)
	b := openBrowser(t)
	b.emulateDisplay("light", 1280)
	b.do(chromedp.Navigate("http://" + cluster.Servers[0].HTTP + "/"))
	b.waitForText("main", "n6 is running but is not a member of the cluster")

	b.tabTo(`a[href="/key"]`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.waitForText("h1", "Key")
	b.tabTo(`input[name="key"]`)
	b.do(chromedp.KeyEvent("cart:42\r"))
	b.waitForText("h2", "2 siblings")

	b.tabTo(`a[href="/changes"]`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.waitForText("h1", "Topology changes")
	b.tabTo(`input[name="node"]`)
	b.do(chromedp.KeyEvent("n6"))
	b.tabTo(`button`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.waitForText("main", "n6 joins")
	b.saveScreenshot("plan")
	b.waitForText("button.main", "Apply this plan") // appears once the sixth node can be added
	b.tabTo(`button.main`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.waitForText("main", "committed")
	b.waitForText("main .lead", "stable")
	b.saveScreenshot("moved")
	if faults := b.takeLoggedErrors(); len(faults) > 0 {
		t.Error(faults)
	}
}

// waitForText waits until the first element that matches selector contains text.
func (b *browser) waitForText(selector, text string) {
	b.Helper()
	deadline := time.Now().Add(time.Minute)
	for !strings.Contains(evalJS[string](b, `document.querySelector('`+selector+`')?.textContent ?? ''`), text) {
		if time.Now().After(deadline) {
			b.Fatalf("%s does not say %q:\n%s", selector, text, evalJS[string](b, `document.querySelector('main').innerText`))
		}
		time.Sleep(50 * time.Millisecond)
	}
}
