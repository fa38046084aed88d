package retrylog

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func newLogger(level slog.Level) (*slog.Logger, *strings.Builder) {
	out := new(strings.Builder)
	return New(slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level}))).With("node", "n1"), out
}

func TestOnlyChangedFailuresAreLogged(t *testing.T) {
	log, out := newLogger(slog.LevelInfo)
	for _, c := range []struct {
		msg, peer, err string
		logged         bool
	}{
		{"failed", "n2", "db-2 took 1.5s for 64 hints at 10.0.0.2:50001", true},
		{"failed", "n2", "db-2 took 12s for 3 hints at 10.0.0.2:50002", false},
		{"failed", "n3", "db-2 took 12s for 3 hints at 10.0.0.2:50002", true},
		{"failed", "n2", "db-3 took 12s for 3 hints at 10.0.0.2:50002", true},
		{"failed", "n2", "refused", true},
		{"failed", "n2", "write spool/base-1.new: no space", true},
		{"failed", "n2", "write spool/base-2.new: no space", false},
		{"failed", "n2", "write spool/base-3.new: denied", true},
		{"failed too", "n2", "refused", true},
		{"failed", "n2", "db-2 took 500ms for 1 hints at 10.0.0.2:50003", false},
	} {
		before := out.Len()
		Warn(log, c.msg, "peer", c.peer, "count", before, "delay", time.Duration(before), "error", errors.New(c.err))
		if logged := out.Len() > before; logged != c.logged {
			t.Errorf("%+v: logged is %t", c, logged)
		}
	}
}

func TestLastingFailureIsLoggedOncePerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, out := newLogger(slog.LevelInfo)
		for range 25 {
			Info(log, "failed")
			log.Info("event")
			time.Sleep(Interval / 10)
		}
		for text, want := range map[string]int{"msg=failed": 3, "repeats=9": 2, "msg=event": 25} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%d lines have %s, want %d:\n%s", got, text, want, out)
			}
		}
	})
}

func TestRepeatsAreLoggedAtDebugLevel(t *testing.T) {
	log, out := newLogger(slog.LevelDebug)
	Warn(log, "failed")
	Warn(log, "failed")
	if got := out.String(); strings.Count(got, "level=WARN") != 1 || strings.Count(got, "level=DEBUG") != 1 {
		t.Errorf("got\n%swant a warning and a debug line", got)
	}
}

func TestHistoryIsBounded(t *testing.T) {
	h, now := history{failures: make(map[string]*failure)}, time.Now()
	for i := range 2 * maxFailures {
		if _, due := h.add(fmt.Sprint(i), now); !due || len(h.failures) > maxFailures {
			t.Fatalf("failure %d: due is %t, and %d are remembered", i, due, len(h.failures))
		}
	}
	h.add("later", now.Add(Interval))
	if _, due := h.add("later", now.Add(Interval)); due {
		t.Error("expired failures made no room for a new one")
	}
}
