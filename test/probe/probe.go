// Package probe inspects server processes through their HTTP endpoints and logs.
package probe

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// ClientAddrs returns the client addresses of servers.
func ClientAddrs(servers []*spawn.Server) (addrs []string) {
	for _, s := range servers {
		addrs = append(addrs, s.Client)
	}
	return addrs
}

// AwaitReady waits until every server is ready and sees all the others as alive. It returns an error if
// a server exits or ctx is done.
func AwaitReady(ctx context.Context, servers []*spawn.Server) error {
	var lastErr error
	for {
		err := checkMembership(ctx, servers)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil || lastErr == nil {
			lastErr = err // prefer an error that was not caused by ctx
		}
		for _, s := range servers {
			if !s.Running() {
				return fmt.Errorf("%s has ended; its log ends:\n%s", s.Name, s.Tail(15))
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the servers are not ready: %w", lastErr)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func checkMembership(ctx context.Context, servers []*spawn.Server) error {
	for _, s := range servers {
		if err := Ready(ctx, s.Addrs); err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		m, err := Metrics(ctx, s)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		if alive := int(m[`starling_peers{state="alive"}`]); alive != len(servers)-1 {
			return fmt.Errorf("%s sees %d of %d others alive", s.Name, alive, len(servers)-1)
		}
	}
	return nil
}

// httpClient does not reuse connections, because servers restart.
var httpClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// Get requests path from a server's HTTP port and copies the response body to the writer.
func Get(ctx context.Context, from spawn.Addrs, path string, to io.Writer) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+from.HTTP+path, nil)
	if err != nil {
		return err
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }() // the body was only read
	if resp.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // best effort; the status suffices
		return fmt.Errorf("%s: %s: %s", path, resp.Status, bytes.TrimSpace(body))
	}
	_, err = io.Copy(to, resp.Body)
	return err
}

// probeTimeout bounds one request, so that a paused server cannot block the caller.
const probeTimeout = 5 * time.Second

// Ready returns nil if the server accepts requests, and the reason otherwise.
func Ready(ctx context.Context, a spawn.Addrs) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return Get(ctx, a, "/readyz", io.Discard)
}

// Metrics returns a server's metrics, keyed by name and labels as they appear in /metrics.
func Metrics(ctx context.Context, s *spawn.Server) (map[string]float64, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var page strings.Builder
	if err := Get(ctx, s.Addrs, "/metrics", &page); err != nil {
		return nil, err
	}
	metrics := make(map[string]float64)
	for line := range strings.Lines(page.String()) {
		line = strings.TrimSpace(line)
		at := strings.LastIndexByte(line, ' ')
		if at < 0 || line[0] == '#' {
			continue
		}
		if v, err := strconv.ParseFloat(line[at+1:], 64); err == nil {
			metrics[line[:at]] = v
		}
	}
	return metrics, nil
}

// CrashReport returns the start of a panic, fatal error or data race report in the server's log, or
// "" if there is none.
func CrashReport(s *spawn.Server) string {
	const maxLen = 2000
	log := "\n" + s.ReadLog()
	for _, bad := range []string{"\nWARNING: DATA RACE", "\npanic: ", "\nfatal error: "} {
		if at := strings.Index(log, bad); at >= 0 {
			return log[at+1 : min(at+maxLen, len(log))]
		}
	}
	return ""
}
