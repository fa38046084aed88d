package profiles

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	reference "net/http/pprof"
	"reflect"
	"runtime/pprof"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/pprof/profile"
)

type recorder struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (r *recorder) SetWriteDeadline(deadline time.Time) error {
	r.deadline = deadline
	return nil
}

// get sends a request as a server with a write timeout of one minute would.
func get(ctx context.Context, handler http.HandlerFunc, path string) *recorder {
	ctx = context.WithValue(ctx, http.ServerContextKey, &http.Server{WriteTimeout: time.Minute})
	w := &recorder{ResponseRecorder: httptest.NewRecorder()}
	handler(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/debug/pprof/"+path, nil))
	return w
}

func TestResponsesMatchTheStandardHandlers(t *testing.T) {
	const gzip = "\x1f\x8b"
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // ends the recordings at once
	address := fmt.Sprintf("%#x", reflect.ValueOf(io.Copy).Pointer())
	for _, c := range []struct {
		path      string
		reference http.HandlerFunc
		contains  string
	}{
		{"", reference.Index, "heap?debug=1"},
		{"heap?gc=1", reference.Index, gzip},
		{"goroutine?debug=1", reference.Index, "goroutine profile: total"},
		{"goroutine?debug=2", reference.Index, "[running]"},
		{"cmdline", reference.Index, "profile"},
		{"heap?seconds=5", reference.Index, "canceled"},
		{"heap?seconds=-1", reference.Index, "positive"},
		{"heap?seconds=NaN", reference.Index, "positive"},
		{"heap?seconds=1e99", reference.Index, "positive"},
		{"heap?seconds=1&debug=1", reference.Index, "debug"},
		{"profile", reference.Profile, gzip},
		{"trace?seconds=0.5", reference.Trace, " trace"},
		{"symbol?0+x+" + address, reference.Symbol, "num_symbols: 1\n" + address + " io.Copy\n"},
	} {
		got, want := get(ctx, Serve, c.path), get(ctx, c.reference, c.path)
		if got.Code != want.Code || !reflect.DeepEqual(got.Header(), want.Header()) {
			t.Errorf("%s: got %d %v, want %d %v", c.path, got.Code, got.Header(), want.Code, want.Header())
		}
		if got.Code == http.StatusOK && got.deadline.IsZero() != want.deadline.IsZero() {
			t.Errorf("%s: got the write deadline %v, want %v", c.path, got.deadline, want.deadline)
		}
		for _, w := range []*recorder{got, want} {
			if !strings.Contains(w.Body.String(), c.contains) {
				t.Errorf("%s: %.200q does not contain %q", c.path, w.Body, c.contains)
			}
		}
	}
}

var objects = pprof.NewProfile("test/objects")

func TestDeltaCoversOnlyItsInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, d := range []time.Duration{-time.Minute, time.Minute, 2 * time.Minute} {
			time.AfterFunc(d, func() { objects.Add(d, 0) })
			defer objects.Remove(d)
		}
		synctest.Wait()
		w := get(t.Context(), Serve, "test/objects?seconds=3600")
		delta, err := profile.Parse(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		var added int64
		for _, sample := range delta.Sample {
			added += sample.Value[0]
		}
		if d := time.Duration(delta.DurationNanos); added != 2 || d != time.Hour {
			t.Errorf("got %d objects in %v, want 2 in an hour", added, d)
		}
		if left := time.Until(w.deadline); left != time.Minute {
			t.Errorf("%v remained to write the response, want a minute", left)
		}
	})
}

func TestRequestLeavesTheProgramsCPUProfileRunning(t *testing.T) {
	if pprof.StartCPUProfile(io.Discard) == nil { // otherwise -cpuprofile has started one
		defer pprof.StopCPUProfile()
	}
	for range 2 {
		if w := get(t.Context(), Serve, "profile?seconds=1"); w.Code != http.StatusInternalServerError {
			t.Errorf("got status %d, want 500", w.Code)
		}
	}
}
