package console_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/test/fake/manynodes"
)

// The size and time budget of a page in a cluster with 500 nodes and 4,096 partitions.
const (
	maxPageBytes = 200 << 10
	maxPageTime  = 50 * time.Millisecond
)

// fakeBucket is the parameter that selects a bucket of the fake cluster.
const fakeBucket = "bucket=team-001-shopping-carts"

// pagePaths covers every page of the console.
var pagePaths = []string{
	"/", "/nodes", "/nodes?page=3&state=alive", "/nodes/starling-eu-central-001",
	"/nodes/starling-eu-central-004", "/ring",
	"/ring?node=starling-eu-central-001&partition=77", "/buckets", "/key",
	"/key?bucket=team-001-shopping-carts&key=cart:42", "/changes", "/tasks", "/tasks/n1-1", "/backups",
	"/top", "/access", "/login", "/events", "/?range=24h", "/nodes/starling-eu-central-002?range=6h",
	"/conflicts", "/conflicts?bucket=sessions", "/slow", "/slow?page=10", "/history?key=a&" + fakeBucket,
	"/bucket?" + fakeBucket, "/items?" + fakeBucket, "/partition?" + fakeBucket, "/partition?key=a&" + fakeBucket,
	"/index?index=by-price&" + fakeBucket,
}

func newFakeCluster(t testing.TB, nodes, partitions int) *manynodes.Cluster {
	t.Helper()
	c, err := manynodes.New(nodes, partitions)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestUnknownStateFilterIsRefused(t *testing.T) {
	reply := serveRequest(unhealthyConsole(t, 5, 16), "GET", "/nodes?state=trouble")
	if reply.Code != http.StatusBadRequest || !strings.Contains(reply.Body.String(), "must be unhealthy") {
		t.Errorf("got status %d: %s", reply.Code, reply.Body)
	}
}

// unhealthyCluster is a cluster in which the health checks find problems with every node, its hints
// and its backups.
type unhealthyCluster struct{ *manynodes.Cluster }

func unhealthyConsole(t testing.TB, nodes, partitions int) http.Handler {
	c := newFakeCluster(t, nodes, partitions)
	o := c.ConsoleOptions()
	o.Cluster = unhealthyCluster{c}
	return console.New(o)
}

func (c unhealthyCluster) Status(ctx context.Context, opts ...client.CallOption) (*client.Status, error) {
	s, err := c.Cluster.Status(ctx, opts...)
	if err != nil {
		return nil, err
	}
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Liveness == client.Alive {
			n.Reason, n.OldestHint = "its clock is 2s ahead", 12*time.Minute
		}
	}
	return s, nil
}

func (c unhealthyCluster) CheckArchive(ctx context.Context, opts ...client.CallOption) (*client.Archive, error) {
	a, err := c.Cluster.CheckArchive(ctx, opts...)
	if err != nil {
		return nil, err
	}
	for i := range a.Nodes {
		a.Nodes[i].Problem = "connection refused"
	}
	return a, nil
}

func serveRequest(h http.Handler, method, target string, change ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "http://127.0.0.1:7403"+target, nil)
	for _, f := range change {
		f(r)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// TestPagesStaySmall checks the size of every page for a large cluster with many problems.
func TestPagesStaySmall(t *testing.T) {
	h := unhealthyConsole(t, 500, 4096)
	for _, path := range pagePaths {
		w := serveRequest(h, "GET", path)
		if w.Code != http.StatusOK || w.Body.Len() > maxPageBytes || !strings.Contains(w.Body.String(), "</html>") {
			t.Errorf("%s: status %d, %d bytes, at most %d", path, w.Code, w.Body.Len(), maxPageBytes)
		}
		t.Logf("%-80s %6d bytes", path, w.Body.Len())
	}
}

// BenchmarkPage renders each page for a large cluster and fails if one exceeds its time budget.
func BenchmarkPage(b *testing.B) {
	h := unhealthyConsole(b, 500, 4096)
	for _, path := range pagePaths {
		b.Run(strings.ReplaceAll(strings.TrimPrefix(path, "/"), "/", "_"), func(b *testing.B) {
			for b.Loop() {
				serveRequest(h, "GET", path)
			}
			if each := b.Elapsed() / time.Duration(b.N); each > maxPageTime {
				b.Errorf("%s takes %v, at most %v", path, each, maxPageTime)
			}
		})
	}
}

// TestOverviewShowsRemedies checks that the overview shows problems with their remedies, and
// summarizes a problem that many nodes share.
func TestOverviewShowsRemedies(t *testing.T) {
	page := serveRequest(unhealthyConsole(t, 500, 256), "GET", "/").Body.String()
	for _, want := range []string{
		// There are 501 findings each for nodes and backups, of which 10 (suspect nodes) are warnings.
		// One more states that the nodes that are down leave some partition without a quorum.
		"993 problems need attention", "has been dead for 1m13s", "starling cluster replace starling-eu-central-004",
		"497 more: <a href=\"/nodes?state=unhealthy\"", "498 more</p>", "480 of 500",
		"all nodes run the same Starling version", "View all nodes (490 more)",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
}

// TestFingerprintFollowsNodes checks that the state fingerprint changes only when a node's state does.
func TestFingerprintFollowsNodes(t *testing.T) {
	c := &mutableCluster{Cluster: newFakeCluster(t, 5, 16)}
	h := console.New(c.Console())
	first := serveRequest(h, "GET", "/number").Body.String()
	if again := serveRequest(h, "GET", "/number").Body.String(); again != first || first == "" ||
		!strings.Contains(serveRequest(h, "GET", "/").Body.String(), `data-number="`+first+`"`) {
		t.Errorf("%q, then %q", first, again)
	}
	c.hasDeadNode = true
	if after := serveRequest(h, "GET", "/number").Body.String(); after == first {
		t.Error("the fingerprint did not change when a node died")
	}
	if page := serveRequest(h, "GET", "/nodes").Body.String(); !strings.Contains(page, "dead for 4s") {
		t.Error("the page does not have the dead node")
	}
}

// mutableCluster is a cluster that can report a dead node or reject status calls.
type mutableCluster struct {
	*manynodes.Cluster
	hasDeadNode       bool
	statusErr         *client.Error
	lastAuthorization []string // the authorization metadata of the last call
}

func (c *mutableCluster) Console() console.Options {
	o := c.Cluster.ConsoleOptions()
	o.Cluster = c
	return o
}

func (c *mutableCluster) Status(ctx context.Context, opts ...client.CallOption) (*client.Status, error) {
	c.lastAuthorization = metadata.ValueFromIncomingContext(ctx, "authorization")
	if c.statusErr != nil {
		return nil, c.statusErr
	}
	s, err := c.Cluster.Status(ctx, opts...)
	if c.hasDeadNode && err == nil {
		s.Nodes[1].Liveness, s.Nodes[1].Silent = client.Dead, 4*time.Second
	}
	return s, err
}

// TestAuthentication checks that unauthenticated users are redirected to the login page over TLS and get an
// error otherwise, and that the session token is passed on to cluster calls.
func TestAuthentication(t *testing.T) {
	c := &mutableCluster{
		Cluster:   newFakeCluster(t, 5, 16),
		statusErr: &client.Error{Code: codes.Unauthenticated, Message: "node n1 lets in only users"},
	}
	o := c.Console()
	if w := serveRequest(console.New(o), "GET", "/nodes"); w.Code != http.StatusServiceUnavailable ||
		!strings.Contains(w.Body.String(), "lets in only users") {
		t.Errorf("in plaintext: %d %s", w.Code, w.Body)
	}
	o.IsEncrypted = func(context.Context) bool { return true }
	h := console.New(o)
	if w := serveRequest(h, "GET", "/nodes?zone=a"); w.Code != http.StatusSeeOther ||
		w.Header().Get("Location") != "/login?to=%2Fnodes%3Fzone%3Da" {
		t.Errorf("%d to %s", w.Code, w.Header().Get("Location"))
	}
	if w := serveRequest(h, "GET", "/number"); w.Code != http.StatusForbidden {
		t.Errorf("/number: status %d", w.Code)
	}
	c.statusErr = nil
	serveRequest(h, "GET", "/", func(r *http.Request) { r.AddCookie(&http.Cookie{Name: "__Host-starling", Value: "slt1_x"}) })
	if len(c.lastAuthorization) != 1 || c.lastAuthorization[0] != "Bearer slt1_x" {
		t.Errorf("authorization metadata = %q", c.lastAuthorization)
	}
}

// TestCrossSiteDefenses checks the defenses against cross-site requests, framing and DNS rebinding.
func TestCrossSiteDefenses(t *testing.T) {
	h := console.New(newFakeCluster(t, 5, 16).ConsoleOptions())
	w := serveRequest(h, "GET", "/")
	for name, want := range map[string]string{"Content-Security-Policy": "default-src 'none'",
		"X-Frame-Options": "DENY", "Cross-Origin-Resource-Policy": "same-origin", "Cache-Control": "no-store"} {
		if !strings.Contains(w.Header().Get(name), want) {
			t.Errorf("%s is %q", name, w.Header().Get(name))
		}
	}
	if page := w.Body.String(); strings.Contains(page, "style=") || strings.Contains(page, "onclick") ||
		strings.Contains(page, "<script>") {
		t.Error("the page has inline code that its Content-Security-Policy forbids")
	}
	for _, path := range []string{"/login", "/logout"} {
		if w := serveRequest(h, "POST", path,
			func(r *http.Request) { r.Header.Set("Origin", "https://evil.example") }); w.Code != http.StatusForbidden {
			t.Errorf("%s from another site: %d", path, w.Code)
		}
	}
	for host, want := range map[string]int{
		"127.0.0.1:7403": 200, "[::1]:7403": 200, "localhost:7403": 200, "db1:7403": 200, "DB1.example": 200,
		"evil.example:7403":      http.StatusMisdirectedRequest,
		"127.0.0.1.evil.example": http.StatusMisdirectedRequest,
	} {
		if w := serveRequest(h, "GET", "/", func(r *http.Request) { r.Host = host }); w.Code != want {
			t.Errorf("host %s: %d, want %d", host, w.Code, want)
		}
	}
}

// TestLogin checks failed logins, the redirect after a login, and logout.
func TestLogin(t *testing.T) {
	o := newFakeCluster(t, 5, 16).ConsoleOptions()
	if page := serveRequest(console.New(o), "GET", "/login").Body.String(); strings.Contains(page, "type=\"password\"") ||
		!strings.Contains(page, "Logging in requires TLS") {
		t.Error("a password is asked for in plaintext")
	}
	o.IsEncrypted = func(context.Context) bool { return true }
	h := console.New(o)
	body := url.Values{"user": {"ann"}, "password": {"wrong password"}, "to": {"/nodes"}}.Encode()
	w := serveRequest(h, "POST", "/login", func(r *http.Request) {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
	})
	if page := w.Body.String(); w.Code != http.StatusForbidden || len(w.Result().Cookies()) != 0 ||
		!strings.Contains(page, `value="ann"`) || strings.Contains(page, "wrong password") {
		t.Errorf("%d, %v", w.Code, w.Result().Cookies())
	}
	for to, want := range map[string]string{
		"/nodes?zone=a": "/nodes?zone=a", "https://evil.example/": "/", "//evil.example": "/",
		`/\evil.example`: "/", "": "/", "javascript:alert(1)": "/",
	} {
		page := serveRequest(h, "GET", "/login?to="+url.QueryEscape(to)).Body.String()
		if !strings.Contains(page, `name="to" value="`+want+`"`) {
			t.Errorf("after a login %q leads elsewhere than %q", to, want)
		}
	}
	out := serveRequest(h, "POST", "/logout").Result().Cookies()
	if len(out) != 1 || out[0].Value != "" || !out[0].Expires.Before(time.Now()) || !out[0].HttpOnly ||
		!out[0].Secure || out[0].SameSite != http.SameSiteStrictMode {
		t.Errorf("a logout leaves %v", out)
	}
}

// TestNotFound checks the status codes for invalid paths and parameters.
func TestNotFound(t *testing.T) {
	h := console.New(newFakeCluster(t, 5, 16).ConsoleOptions())
	for path, want := range map[string]int{
		"/nope": 404, "/nodes/nobody": 404, "/nodes?page=-7": 200, "/nodes?page=99999999999999999999": 200,
		"/ring?partition=9999": 200, "/ring?bucket=none&node=none": 200,
		"/key?key=%zz": 200, "/key?key=xyz&form=hex": 200, "/value?key=a&version=1": 404,
		"/static/console.css": 200, "/static/%2e%2e/pages/frame.html": 404, "/pages/frame.html": 404,
	} {
		if w := serveRequest(h, "GET", path); w.Code != want {
			t.Errorf("%s: %d, want %d", path, w.Code, want)
		}
	}
	if w := serveRequest(h, "DELETE", "/key?key=a"); w.Code != http.StatusMethodNotAllowed {
		t.Errorf("DELETE: %d", w.Code)
	}
}

// TestValueDownload checks that a download has the exact bytes and is served as an attachment.
func TestValueDownload(t *testing.T) {
	c := newFakeCluster(t, 5, 16)
	h := console.New(c.ConsoleOptions())
	page := serveRequest(h, "GET", "/key?bucket=b&key=a").Body.String()
	_, link, _ := strings.Cut(page, `href="/value`)
	link, _, _ = strings.Cut(link, `"`)
	w := serveRequest(h, "GET", "/value"+strings.ReplaceAll(link, "&amp;", "&"))
	result, err := c.Get(t.Context(), "b", client.NewKey("a", ""))
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(w.Body.Bytes(), result.Versions[len(result.Versions)-20].Value) ||
		!strings.HasPrefix(w.Header().Get("Content-Disposition"), "attachment") ||
		w.Header().Get("Content-Type") != "application/octet-stream" {
		t.Errorf("%d, %d bytes, %v", w.Code, w.Body.Len(), w.Header())
	}
}

// blockingResponseWriter is a response writer that blocks until the test releases it.
type blockingResponseWriter struct {
	*httptest.ResponseRecorder
	writeStarted, release chan struct{}
}

func (s blockingResponseWriter) Write(b []byte) (int, error) {
	s.writeStarted <- struct{}{}
	<-s.release
	return s.ResponseRecorder.Write(b)
}

// TestDownloadsAreBounded checks the limit on concurrent downloads, which bounds memory use.
func TestDownloadsAreBounded(t *testing.T) {
	h := console.New(newFakeCluster(t, 5, 16).ConsoleOptions())
	_, link, _ := strings.Cut(serveRequest(h, "GET", "/key?bucket=b&key=a").Body.String(), `href="/value`)
	link, _, _ = strings.Cut(link, `"`)
	target := "/value" + strings.ReplaceAll(link, "&amp;", "&")
	w := blockingResponseWriter{writeStarted: make(chan struct{}), release: make(chan struct{})}
	var sending sync.WaitGroup
	for range 4 {
		w.ResponseRecorder = httptest.NewRecorder()
		one := w
		sending.Go(func() { h.ServeHTTP(one, httptest.NewRequest("GET", "http://127.0.0.1"+target, nil)) })
		<-w.writeStarted
	}
	if fifth := serveRequest(h, "GET", target); fifth.Code != http.StatusServiceUnavailable {
		t.Errorf("fifth concurrent download: status %d", fifth.Code)
	}
	close(w.release)
	sending.Wait()
	if next := serveRequest(h, "GET", target); next.Code != http.StatusOK {
		t.Errorf("download after the others ended: status %d", next.Code)
	}
}

// ringErrorCluster is a cluster that reports its status but cannot describe its ring.
type ringErrorCluster struct{ *manynodes.Cluster }

func (ringErrorCluster) DescribeRing(context.Context, ...client.CallOption) (*client.RingDescription, error) {
	return nil, errors.New("too few nodes answer")
}

// TestOverviewWhenHealthChecksFail checks that the overview still renders when the health checks cannot run, and
// does not report the cluster as healthy.
func TestOverviewWhenHealthChecksFail(t *testing.T) {
	c := newFakeCluster(t, 5, 16)
	o := c.ConsoleOptions()
	o.Cluster = ringErrorCluster{c}
	if page := serveRequest(console.New(o), "GET", "/").Body.String(); !strings.Contains(page, "too few nodes answer") ||
		strings.Contains(page, "Cluster is healthy") || !strings.Contains(page, "starling-eu-central-005") {
		t.Error(page)
	}
}

// recordingCluster records the ring changes that the console's forms submit.
type recordingCluster struct {
	*manynodes.Cluster
	calls []string
}

func (a *recordingCluster) StageChanges(
	_ context.Context, s client.Staging, _ ...client.CallOption,
) ([]client.RingChange, error) {
	a.calls = append(a.calls, fmt.Sprintf("stage %v %v", s.Changes, s.WithdrawAll))
	return nil, nil
}

func (a *recordingCluster) ApplyChanges(_ context.Context, plan string, _ ...client.CallOption) (uint64, string, error) {
	a.calls = append(a.calls, "apply "+plan)
	return 1, "", fmt.Errorf("user bob has no right to admin the cluster: %w", client.ErrPermission)
}

// TestBucketPolicyName checks that the Buckets page uses the standard name of the linear policy.
func TestBucketPolicyName(t *testing.T) {
	c := linearizableCluster{newFakeCluster(t, 5, 16)}
	o := c.ConsoleOptions()
	o.Cluster = c
	page := serveRequest(console.New(o), "GET", "/buckets").Body.String()
	if want := `data-l="Conflict policy">linearizable<`; !strings.Contains(page, want) {
		t.Errorf("the page lacks %q:\n%s", want, page)
	}
}

// linearizableCluster is a cluster whose only bucket is linearizable.
type linearizableCluster struct{ *manynodes.Cluster }

func (linearizableCluster) ListBuckets(context.Context, ...client.CallOption) ([]client.Bucket, error) {
	return []client.Bucket{{Name: "locks", N: 3, Conflict: client.ConflictLinearizable}}, nil
}

func TestAccessPageStatesEnforcement(t *testing.T) {
	o := newFakeCluster(t, 5, 16).ConsoleOptions()
	checkPageText(t, console.New(o), "/access", "does not enforce permissions")
	o.EnforcePermissions = true
	checkPageText(t, console.New(o), "/access", "!does not enforce permissions")
}

// laggingArchiveCluster is a cluster whose archive lags behind although no node reports an error.
type laggingArchiveCluster struct {
	*manynodes.Cluster
	lag time.Duration
}

func (c laggingArchiveCluster) CheckArchive(context.Context, ...client.CallOption) (*client.Archive, error) {
	return &client.Archive{On: true, Loss: c.lag, HeldBackBy: "n3", Nodes: []client.ArchivingNode{{Name: "n3"}}}, nil
}

// Some node is always the furthest behind, so the Backups page names it only if the archive is
// late.
func TestBackupsPageBlamesOnlyLateNodes(t *testing.T) {
	for loss, want := range map[time.Duration]string{time.Second: "!Nodes delaying", time.Hour: "Nodes delaying"} {
		c := newFakeCluster(t, 5, 16)
		o := c.ConsoleOptions()
		o.Cluster = laggingArchiveCluster{c, loss}
		checkPageText(t, console.New(o), "/backups", want)
	}
}

// TestForms checks the action of each form. Without permissions, only loopback clients may submit one.
func TestForms(t *testing.T) {
	a := &recordingCluster{Cluster: newFakeCluster(t, 5, 16)}
	o := a.ConsoleOptions()
	o.Cluster = a
	h := console.New(o)
	send := func(path, from string, form url.Values) *httptest.ResponseRecorder {
		return serveRequest(h, "POST", path, func(r *http.Request) {
			r.RemoteAddr, r.PostForm = from, form
		})
	}
	for _, c := range []struct {
		path, from string
		form       url.Values
		code       int
		done       string
	}{
		{"/changes/stage", "10.0.0.9:4711", url.Values{"kind": {"join"}, "node": {"n6"}}, http.StatusForbidden, ""},
		{"/changes/stage", "[::1]:4711", url.Values{"kind": {"join"}, "node": {"n6"}}, http.StatusSeeOther,
			"stage [{join n6"},
		{"/changes/stage", "127.0.0.1:4711", url.Values{"kind": {"remove"}, "node": {"n6"}}, http.StatusBadRequest, ""},
		{"/changes/withdraw", "127.0.0.1:4711", nil, http.StatusSeeOther, "stage [] true"},
		{"/changes/apply", "127.0.0.1:4711", url.Values{"plan": {"6f0c"}}, http.StatusForbidden, "apply 6f0c"},
		{"/changes/apply", "127.0.0.1:4711", url.Values{"plan": {""}}, http.StatusBadRequest, ""},
		{"/tasks", "127.0.0.1:4711", nil, http.StatusSeeOther, ""},
		{"/tasks/n1-1/cancel", "127.0.0.1:4711", nil, http.StatusSeeOther, ""},
	} {
		a.calls = nil
		w := send(c.path, c.from, c.form)
		if did := strings.Join(a.calls, ", "); w.Code != c.code || !strings.HasPrefix(did, c.done) ||
			c.done == "" && did != "" {
			t.Errorf("%s %v from %s: %d, did %q", c.path, c.form, c.from, w.Code, did)
		}
	}
	if page := serveRequest(h, "GET", "/changes",
		func(r *http.Request) { r.RemoteAddr = "10.0.0.9:4711" }).Body.String(); strings.Contains(page,
		"<form method=\"post\" action=\"/changes") {
		t.Error("the page shows forms that this client may not submit")
	}
}

func TestFooterShowsBuild(t *testing.T) {
	o := newFakeCluster(t, 3, 64).ConsoleOptions()
	o.Build = "1.2.0 (0123456789ab)"
	page := serveRequest(console.New(o), http.MethodGet, "/nodes").Body.String()
	if !strings.Contains(page, "Starling "+o.Build) {
		t.Errorf("the page lacks the version and commit:\n%s", page)
	}
}
