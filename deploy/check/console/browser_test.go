package console_test

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// browser is a browser tab. It collects logged errors and warnings until the test retrieves them.
type browser struct {
	*testing.T
	ctx context.Context

	mu           sync.Mutex
	loggedErrors []string
}

func openBrowser(t *testing.T) *browser {
	t.Helper()
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("chromium is not in PATH: apt-get install chromium")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath("chromium"), chromedp.DisableGPU,
		chromedp.NoSandbox, // required when running as root
		// Keep the browser's own background requests off the network.
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("disable-component-update", true),
	)...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	b := &browser{T: t, ctx: ctx}
	b.do(chromedp.Navigate("about:blank")) // launches the browser
	if err := chromedp.Listen(ctx, b.handleEvent); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *browser) handleEvent(event any) {
	var fault string
	switch e := event.(type) {
	case *log.EventEntryAdded:
		if e.Entry.Level == log.EntryLevelError || e.Entry.Level == log.EntryLevelWarning {
			fault = e.Entry.Text + " " + e.Entry.URL
		}
	case *runtime.EventExceptionThrown:
		fault = e.ExceptionDetails.Text
	case *runtime.EventConsoleAPICalled:
		fault = "the script wrote to the console"
	}
	if fault != "" {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.loggedErrors = append(b.loggedErrors, fault)
	}
}

// takeLoggedErrors returns the errors and warnings logged since the last call.
func (b *browser) takeLoggedErrors() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.loggedErrors
	b.loggedErrors = nil
	return all
}

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.Fatal(err)
	}
}

func evalJS[T any](b *browser, expression string) T {
	b.Helper()
	value, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		b.Fatalf("%.80s: %v", expression, err)
	}
	return value
}

const viewportHeight = 800

// emulateDisplay sets the emulated color scheme and viewport width.
func (b *browser) emulateDisplay(scheme string, width int64) {
	b.Helper()
	b.do(chromedp.EmulateViewport(width, viewportHeight))
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"}},
	})
	if err != nil {
		b.Fatal(err)
	}
}

//go:embed checks.js
var pageChecksJS string

// loadAndCheck loads a page and returns the problems reported by checks.js and the browser's log.
func (b *browser) loadAndCheck(url string) []string {
	b.Helper()
	b.do(chromedp.Navigate(url))
	return append(evalJS[[]string](b, pageChecksJS), b.takeLoggedErrors()...)
}

// saveScreenshot saves a screenshot of up to 3,000 pixels of the page.
func (b *browser) saveScreenshot(name string) {
	b.Helper()
	width := evalJS[int64](b, `innerWidth`)
	b.do(chromedp.EmulateViewport(width, evalJS[int64](b, `Math.min(document.documentElement.scrollHeight, 3000)`)))
	defer b.do(chromedp.EmulateViewport(width, viewportHeight))
	picture, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(b.ArtifactDir(), name+".png"), picture, 0o600)
	}
	if err != nil {
		b.Error(err)
	}
}

// visibleControlsJS is a JavaScript expression for the page's visible interactive elements.
const visibleControlsJS = `[...document.querySelectorAll('a[href],button,summary,input,select,textarea,[tabindex="0"]')].filter((e) => e.type !== 'hidden' && e.checkVisibility())`

// checkAccessibility tabs through the page and reports controls that are unreachable by keyboard or have no
// accessible name.
func (b *browser) checkAccessibility() (faults []string) {
	b.Helper()
	// Disable the page's automatic refresh, even one in flight, so that it cannot replace controls
	// while the test tabs through them.
	evalJS[bool](b, `Element.prototype.replaceChildren = () => {}, true`)
	count := evalJS[int](b, `window.met = new Set(); document.activeElement.blur(); document.addEventListener('focusin', (e) => met.add(e.target)); `+visibleControlsJS+`.length`)
	b.do(chromedp.KeyEvent(strings.Repeat(kb.Tab, count+3)))
	for _, missed := range evalJS[[]string](b,
		visibleControlsJS+`.filter((e) => !met.has(e)).map((e) => e.outerHTML.slice(0, 120))`) {
		faults = append(faults, "the keyboard does not reach "+missed)
	}
	tree, err := chromedp.Call(b.ctx, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	if err != nil {
		b.Fatal(err)
	}
	named := 0
	for _, n := range tree.Nodes {
		if n.Ignored || n.Role == nil || !slices.Contains(
			[]string{
				"button", "link", "textbox", "combobox", "spinbutton", "searchbox", "image", "meter", "progressbar",
			},
			axValueText(n.Role)) {
			continue
		}
		if named++; axValueText(n.Name) == "" {
			faults = append(faults, "a "+axValueText(n.Role)+" has no name")
		}
	}
	if named < count/2 {
		faults = append(faults, fmt.Sprintf("%d controls, and %d in the tree for screen readers", count, named))
	}
	return faults
}

// tabTo presses Tab until the focused element matches the selector control.
func (b *browser) tabTo(control string) {
	b.Helper()
	for range 60 {
		b.do(chromedp.KeyEvent(kb.Tab))
		if evalJS[bool](b, `document.activeElement.matches('`+control+`')`) {
			return
		}
	}
	b.Fatalf("the keyboard does not reach %s", control)
}

func axValueText(v *accessibility.Value) string {
	if v == nil {
		return ""
	}
	return strings.Trim(fmt.Sprintf("%s", []byte(v.Value)), `"`)
}
