package telemetry

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// startTestServer starts a server on the loopback and returns its address.
func startTestServer(t *testing.T, o ServerOptions) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	o.Listener = ln
	if o.Metrics == nil {
		o.Metrics = NewMetrics("test")
	}
	if o.Admission == nil {
		o.Admission = &fakeNode{}
	}
	if o.Status == nil {
		o.Status = &fakeNode{}
	}
	s := Serve(o)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := s.Close(ctx); err != nil {
			t.Error(err)
		}
		if err := <-s.Done(); !errors.Is(err, http.ErrServerClosed) {
			t.Errorf("serving ended with %v", err)
		}
	})
	return ln.Addr().String()
}

// fakeNode admits all requests, except those to /readyz while readyErr is set.
type fakeNode struct {
	healthErr, readyErr atomic.Pointer[error]
	warnings            []string
}

func (n *fakeNode) Enter(ctx context.Context, pattern string, _ any) (context.Context, func(error) error, error) {
	if err := n.readyErr.Load(); err != nil && pattern == "GET /readyz" {
		return nil, nil, *err
	}
	return ctx, func(err error) error { return err }, nil
}

func (n *fakeNode) Health() error {
	if err := n.healthErr.Load(); err != nil {
		return *err
	}
	return nil
}

func (n *fakeNode) Warnings(context.Context) []string   { return n.warnings }
func (n *fakeNode) CheckCaughtUp(context.Context) error { return nil }

func (n *fakeNode) IsSpare() bool { return false }

func (n *fakeNode) CheckComplete(context.Context) error { return nil }

func (n *fakeNode) CheckConnected(context.Context) ([]string, error) { return nil, nil }
func (n *fakeNode) Diagnostics() any                                 { return nil }

type fixedSampleSource Sample

func (s fixedSampleSource) Sample() Sample { return Sample(s) }

func httpGet(t *testing.T, addr, path string) (int, string) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	resp, err := client.Get("http://" + addr + path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

func TestHealthAndReadinessProbes(t *testing.T) {
	n := &fakeNode{warnings: []string{"yellow: one thing", "yellow: another"}}
	addr := startTestServer(t, ServerOptions{Admission: n, Status: n})
	for path, want := range map[string]string{"/healthz": "ok\n", "/readyz": "ready\nyellow: one thing\nyellow: another\n"} {
		if code, body := httpGet(t, addr, path); code != http.StatusOK || body != want {
			t.Errorf("%s: %d %q, want %q", path, code, body, want)
		}
	}
	reason := errors.New("waiting for 2 of 3 nodes to found the cluster")
	n.readyErr.Store(&reason)
	if code, body := httpGet(t, addr, "/readyz"); code != http.StatusServiceUnavailable ||
		!strings.Contains(body, reason.Error()) {
		t.Errorf("/readyz: %d %s", code, body)
	}
	if code, _ := httpGet(t, addr, "/healthz"); code != http.StatusOK {
		t.Errorf("/healthz of a node that is not ready: %d", code)
	}
	failed := errors.New("disk: input/output error")
	n.healthErr.Store(&failed)
	if code, body := httpGet(t, addr, "/healthz"); code != http.StatusServiceUnavailable ||
		!strings.Contains(body, failed.Error()) {
		t.Errorf("/healthz: %d %s", code, body)
	}
	if code, _ := httpGet(t, addr, "/secret"); code != http.StatusNotFound {
		t.Errorf("/secret: %d", code)
	}
}

// Profiles expose memory contents, so they are served only if explicitly enabled.
func TestPprofIsOptIn(t *testing.T) {
	for want, o := range map[int]ServerOptions{http.StatusNotFound: {}, http.StatusOK: {EnablePprof: true}} {
		addr := startTestServer(t, o)
		for _, path := range []string{"/debug/pprof/", "/debug/pprof/heap", "/debug/pprof/profile?seconds=1"} {
			if code, _ := httpGet(t, addr, path); code != want {
				t.Errorf("%s with %t: %d, want %d", path, o.EnablePprof, code, want)
			}
		}
	}
}

func TestDefaultMuxServesNoProfiles(t *testing.T) {
	startTestServer(t, ServerOptions{EnablePprof: true})
	request := httptest.NewRequest(http.MethodGet, "/debug/pprof/heap", nil)
	if _, pattern := http.DefaultServeMux.Handler(request); pattern != "" {
		t.Errorf("http.DefaultServeMux serves %s", pattern)
	}
}

func TestMetricsAreServed(t *testing.T) {
	m := NewMetrics("v1.2.3")
	addr := startTestServer(t, ServerOptions{Metrics: m})
	m.RecordRequest("put", "quorum", "ok", 3*time.Millisecond)
	m.RecordRequest("put", "quorum", "QUORUM_UNAVAILABLE", time.Millisecond)
	m.RecordShed()
	m.RecordBlockingReadRepair()
	m.RecordAsyncReadRepair()
	m.RecordHedgedRead()
	m.RecordPaxosRound(true)
	m.RecordFallbackWrite()
	m.RecordWriteGroup(2)
	m.RecordUngroupedWrite("alone")
	m.RecordStaleEpoch()
	m.RecordPeerClockRejection()
	m.RecordClientClockRejection()
	m.RecordDuplicatePut()
	if code, body := httpGet(t, addr, "/metrics"); code != http.StatusOK || strings.Contains(body, "starling_hints{") {
		t.Errorf("/metrics before SetSource: status %d, want 200 without hint metrics", code)
	}
	m.SetSource(fixedSampleSource{
		Node: Node{Ready: true, Epoch: 7, ClockAhead: 20 * time.Millisecond, RequestsInFlight: 3,
			RequestBytesInFlight: 4096, ConcurrencyLimit: 48},
		Peers: []PeerStateCount{{"alive", 3}, {"suspect", 1}},
		// Two nodes with the same name must not break the scrape.
		Hints:         []Hints{{Target: "n2", Items: 5, Bytes: 500, Oldest: 90 * time.Second}, {Target: "n2", Items: 1}},
		HintedHandoff: HintedHandoff{Delivered: 11},
		Gossip:        Gossip{ForeignCluster: 4, Stalls: 1},
		Storage:       Storage{WALBytes: 1234, Failed: true, DiskFree: 77, DiskFull: true, DiskFullRejections: 5},
	})
	_, body := httpGet(t, addr, "/metrics")
	for _, line := range []string{
		`starling_requests_total{level="quorum",result="ok",verb="put"} 1`,
		`starling_requests_total{level="quorum",result="QUORUM_UNAVAILABLE",verb="put"} 1`,
		`starling_request_duration_seconds_count{level="quorum",verb="put"} 2`,
		`starling_requests_shed_total 1`,
		`starling_read_repairs_total{when="after_reply"} 1`,
		`starling_read_repairs_total{when="before_reply"} 1`,
		`starling_hedged_reads_total 1`,
		`starling_stand_ins_total 1`,
		`starling_write_groups_total 1`,
		`starling_grouped_writes_total 2`,
		`starling_ungrouped_writes_total{reason="alone"} 1`,
		`starling_stale_epoch_total 1`,
		`starling_clock_refusals_total{source="peer"} 1`,
		`starling_clock_refusals_total{source="client"} 1`,
		`starling_repeated_puts_total 1`,
		`starling_build_info{version="v1.2.3"} 1`,
		`starling_ready 1`,
		`starling_epoch 7`,
		`starling_requests_in_flight 3`,
		`starling_request_bytes_in_flight 4096`,
		`starling_requests_pace 48`,
		`starling_peers{state="alive"} 3`,
		`starling_peers{state="suspect"} 1`,
		`starling_hints{target="n2"} 5`,
		`starling_hint_bytes{target="n2"} 500`,
		`starling_hint_oldest_seconds{target="n2"} 90`,
		`starling_hints_settled_total 11`,
		`starling_gossip_foreign_total 4`,
		`starling_stalls_total 1`,
		`starling_storage_wal_bytes 1234`,
		`starling_storage_failed 1`,
		`starling_disk_free_bytes 77`,
		`starling_disk_full 1`,
		`starling_disk_full_refusals_total 5`,
		`starling_clock_ahead_seconds 0.02`,
		"go_goroutines ",
		"process_open_fds ",
	} {
		if !strings.Contains(body, line) {
			t.Errorf("/metrics lacks %s", line)
		}
	}
}

func TestServerSurvivesRandomBytes(t *testing.T) {
	addr := startTestServer(t, ServerOptions{})
	rnd := rand.New(rand.NewPCG(8, 8))
	for range 30 {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 1+rnd.IntN(4000))
		for i := range b {
			b[i] = byte(rnd.Uint32())
		}
		_, _ = c.Write(b)
		_ = c.Close()
	}
	if code, _ := httpGet(t, addr, "/healthz"); code != http.StatusOK {
		t.Errorf("/healthz: %d", code)
	}
}

func TestHeadersAreBounded(t *testing.T) {
	addr := startTestServer(t, ServerOptions{})
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_, _ = fmt.Fprintf(c, "GET /healthz HTTP/1.1\r\nHost: x\r\nX-Long: %s\r\n\r\n", strings.Repeat("x", 64<<10))
	_ = c.SetReadDeadline(time.Now().Add(time.Minute))
	line, _ := bufio.NewReader(c).ReadString('\n')
	if line != "" && !strings.Contains(line, "431") { // the connection may be reset before the answer is read
		t.Errorf("64 KiB of headers: %q", line)
	}
}

func TestBodiesAreBounded(t *testing.T) {
	addr := startTestServer(t, ServerOptions{})
	for size, want := range map[int]int{maxBodyBytes: http.StatusOK, maxBodyBytes + 1: http.StatusRequestEntityTooLarge} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+"/healthz", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		// The server responds without waiting for the body.
		_, _ = fmt.Fprintf(c, "GET /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", size)
		_ = c.SetReadDeadline(time.Now().Add(time.Minute))
		reply, err := http.ReadResponse(bufio.NewReader(c), request)
		if err != nil {
			t.Fatal(err)
		}
		if reply.StatusCode != want {
			t.Errorf("%d bytes: %s", size, reply.Status)
		}
		_, _ = reply.Body.Close(), c.Close()
	}
}

func TestLogger(t *testing.T) {
	var out strings.Builder
	c := config.Default()
	c.Name, c.LogLevel = "n1", slog.LevelWarn
	l := NewLogger(&out, c)
	l.Info("hidden")
	l.Warn("shown", "k", 1)
	if got := out.String(); strings.Contains(got, "hidden") || !strings.Contains(got, "msg=shown server=n1 k=1") {
		t.Errorf("text: %q", got)
	}
	out.Reset()
	c.LogFormat = config.LogJSON
	NewLogger(&out, c).Error("shown", "id", ring.NodeID{0xab}, "ids", []int{1}, "error", errors.New("e"))
	if got := out.String(); !strings.Contains(got, `"msg":"shown","server":"n1","id":"ab000000-0000-0000-0000-000000000000","ids":[1],"error":"e"`) {
		t.Errorf("json: %q", got)
	}
}

// A node that restarts at once needs its port, even if the server had not yet begun to serve.
func TestCloseFreesThePort(t *testing.T) {
	for range 50 {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := Serve(ServerOptions{Listener: ln, Metrics: NewMetrics("test"), Admission: &fakeNode{}, Status: &fakeNode{}})
		if err := s.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if ln.Close() == nil {
			t.Fatal("the listener was still open")
		}
	}
}
