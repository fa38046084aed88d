package servercmd

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/node/config"
)

// delayedResolver is a fake resolver that fails all lookups until the given time.
type delayedResolver time.Time

func (d delayedResolver) LookupHost(_ context.Context, host string) ([]string, error) {
	if time.Now().Before(time.Time(d)) {
		return nil, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
	}
	return []string{"127.0.0.1"}, nil
}

func TestAwaitHostNamesResolved(t *testing.T) {
	const never = time.Hour
	for name, c := range map[string]struct {
		recordAt, stopAt, wantTook time.Duration
		wantErr                    string
		wantLines                  int
	}{
		"present": {0, never, 0, "", 0},
		"late":    {40 * time.Second, never, 40 * time.Second, "", 1},
		"missing": {never, never, time.Minute, "gossip-advertise: host name db-0 did not resolve within 1m0s", 1},
		"stopped": {never, 2500 * time.Millisecond, 2500 * time.Millisecond, "context canceled", 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, stop := context.WithCancel(t.Context())
				defer time.AfterFunc(c.stopAt, stop).Stop()
				var log strings.Builder
				start := time.Now()
				names := []config.HostName{{Setting: "gossip-advertise", Host: "db-0"}}
				err := awaitHostNamesResolved(ctx, delayedResolver(start.Add(c.recordAt)),
					names, start.Add(resolveTimeout),
					slog.New(slog.NewTextHandler(&log, nil)))
				if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("got error %v, want %q", err, c.wantErr)
				}
				if took := time.Since(start); took != c.wantTook {
					t.Errorf("returned after %v, want %v", took, c.wantTook)
				}
				if strings.Count(log.String(), "setting=gossip-advertise host=db-0") != c.wantLines {
					t.Errorf("want %d log lines, got:\n%s", c.wantLines, log.String())
				}
			})
		})
	}
}
