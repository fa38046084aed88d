// Package profiles serves Go's runtime profiles with the paths and parameters of net/http/pprof.
//
// Merely importing net/http/pprof would publish the profiles on http.DefaultServeMux, without
// authentication, in every program that embeds a node.
package profiles

import (
	"bytes"
	"fmt"
	"html"
	"io"
	"math"
	"net/http"
	"net/url"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"strings"
	"time"

	"github.com/google/pprof/profile"
)

// Serve answers a GET request for /debug/pprof/ or a path below it. It does not serve the command
// line, which can contain secrets.
func Serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	switch name := strings.TrimPrefix(r.URL.Path, "/debug/pprof/"); name {
	case "":
		serveIndex(w)
	case "symbol":
		serveSymbols(w, r)
	case "profile":
		serveRecording(w, r, name, duration(r, 30*time.Second), pprof.StartCPUProfile, pprof.StopCPUProfile)
	case "trace":
		serveRecording(w, r, name, duration(r, time.Second), trace.Start, trace.Stop)
	default:
		serveNamed(w, r, name)
	}
}

func serveIndex(w http.ResponseWriter) {
	page := "<!DOCTYPE html>\n<title>Profiles</title>\n<ul>\n"
	for _, p := range pprof.Profiles() {
		link := url.URL{Path: p.Name(), RawQuery: "debug=1"}
		page += fmt.Sprintf("<li><a href=\"%s\">%s</a> (%d)\n",
			html.EscapeString(link.String()), html.EscapeString(p.Name()), p.Count())
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = io.WriteString(w, page+`<li><a href="goroutine?debug=2">stacks of all goroutines</a>
<li><a href="profile?seconds=30">CPU profile</a>
<li><a href="trace?seconds=1">execution trace</a>
</ul>
`)
}

// serveSymbols names the functions at the addresses in the query, which are separated by "+".
func serveSymbols(w http.ResponseWriter, r *http.Request) {
	_, _ = io.WriteString(w, "num_symbols: 1\n") // any positive number means that symbols are available
	for word := range strings.SplitSeq(r.URL.RawQuery, "+") {
		address, err := strconv.ParseUint(word, 0, 64)
		if f := runtime.FuncForPC(uintptr(address)); err == nil && f != nil {
			_, _ = fmt.Fprintf(w, "%#x %s\n", address, f.Name())
		}
	}
}

// serveRecording streams a CPU profile or an execution trace.
func serveRecording(
	w http.ResponseWriter, r *http.Request, name string, d time.Duration, start func(io.Writer) error, stop func(),
) {
	extendWriteTimeout(w, r, d)
	setAttachment(w, name)
	if err := start(w); err != nil {
		fail(w, http.StatusInternalServerError, "failed to start the %s: %v", name, err)
		return
	}
	defer stop()
	_ = sleep(r, d) // a canceled request only ends the recording early
}

func serveNamed(w http.ResponseWriter, r *http.Request, name string) {
	p := pprof.Lookup(name)
	if p == nil {
		fail(w, http.StatusNotFound, "unknown profile %q; /debug/pprof/ lists the profiles", name)
		return
	}
	debug, _ := strconv.Atoi(r.FormValue("debug")) // zero selects the binary format
	if r.FormValue("seconds") != "" {
		serveDelta(w, r, p, debug)
		return
	}
	if gc, _ := strconv.Atoi(r.FormValue("gc")); gc > 0 && name == "heap" {
		runtime.GC()
	}
	if debug == 0 {
		setAttachment(w, name)
	}
	_ = p.WriteTo(w, debug) // fails only if the client is gone
}

// serveDelta responds with the change of a profile during the requested time.
func serveDelta(w http.ResponseWriter, r *http.Request, p *pprof.Profile, debug int) {
	d := duration(r, 0)
	if d == 0 || debug != 0 {
		fail(w, http.StatusBadRequest, "seconds must be a positive number, and cannot be combined with debug")
		return
	}
	extendWriteTimeout(w, r, d)
	delta, err := collectDelta(r, p, d)
	if err != nil {
		fail(w, http.StatusInternalServerError, "failed to collect the profile: %v", err)
		return
	}
	setAttachment(w, p.Name()+"-delta")
	_ = delta.Write(w) // fails only if the client is gone
}

func collectDelta(r *http.Request, p *pprof.Profile, d time.Duration) (*profile.Profile, error) {
	before, err := snapshot(p)
	if err != nil {
		return nil, err
	}
	if err := sleep(r, d); err != nil {
		return nil, err
	}
	after, err := snapshot(p)
	if err != nil {
		return nil, err
	}
	before.Scale(-1)
	delta, err := profile.Merge([]*profile.Profile{before, after})
	if err != nil {
		return nil, err
	}
	delta.TimeNanos, delta.DurationNanos = after.TimeNanos, after.TimeNanos-before.TimeNanos
	return delta, nil
}

func snapshot(p *pprof.Profile) (*profile.Profile, error) {
	var encoded bytes.Buffer
	if err := p.WriteTo(&encoded, 0); err != nil {
		return nil, err
	}
	return profile.Parse(&encoded)
}

// duration returns the parameter "seconds", or fallback if it is missing or out of range.
func duration(r *http.Request, fallback time.Duration) time.Duration {
	if s, err := strconv.ParseFloat(r.FormValue("seconds"), 64); err == nil && s > 0 && s < math.MaxInt32 {
		return time.Duration(s * float64(time.Second))
	}
	return fallback
}

// extendWriteTimeout keeps the time d from counting against the server's write timeout.
func extendWriteTimeout(w http.ResponseWriter, r *http.Request, d time.Duration) {
	if server, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && server.WriteTimeout > 0 {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(d + server.WriteTimeout))
	}
}

func sleep(r *http.Request, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-r.Context().Done():
		return r.Context().Err()
	}
}

func setAttachment(w http.ResponseWriter, filename string) {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Disposition", fmt.Sprintf("attachment; filename=%q", filename))
}

func fail(w http.ResponseWriter, status int, format string, args ...any) {
	w.Header().Del("Content-Disposition")
	w.Header().Set("X-Go-Pprof", "1") // makes "go tool pprof" print the message
	http.Error(w, fmt.Sprintf(format, args...), status)
}
