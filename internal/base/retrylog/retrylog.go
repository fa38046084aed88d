// Package retrylog keeps a job that retries from logging the same failure on every attempt.
//
// The job reports each failure with [Warn] or [Info], to a logger that [New] has wrapped. The first report is
// logged at once, and so is one with another cause or subject. An unchanged one is logged again after
// [Interval], and at the debug level meanwhile.
package retrylog

import (
	"context"
	"log/slog"
	"maps"
	"regexp"
	"strings"
	"sync"
	"time"
)

// Interval is the minimum time between two lines about an unchanged failure.
const Interval = 10 * time.Minute

// maxFailures bounds the failures that a logger remembers. It logs further ones every time.
const maxFailures = 1024

// failureKey is the context key that marks a record as the report of a failed attempt.
type failureKey struct{}

// Warn logs a failed attempt as a warning. Two failures are the same if their messages, strings and errors
// are. Other attributes, and the numbers in messages and errors, are ignored, because counts, delays and ports
// vary between attempts. So are the paths in errors.
func Warn(log *slog.Logger, msg string, args ...any) { Log(log, slog.LevelWarn, msg, args...) }

// Info is like Warn for a failure that is expected.
func Info(log *slog.Logger, msg string, args ...any) { Log(log, slog.LevelInfo, msg, args...) }

// Log is like Warn with the given level.
func Log(log *slog.Logger, level slog.Level, msg string, args ...any) {
	log.Log(context.WithValue(context.Background(), failureKey{}, true), level, msg, args...)
}

// New returns a logger that limits the repeats of failed attempts, and passes all other records to log.
func New(log *slog.Logger) *slog.Logger {
	return slog.New(handler{log.Handler(), &history{failures: make(map[string]*failure)}})
}

type handler struct {
	slog.Handler
	history *history
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.history}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.history}
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if ctx.Value(failureKey{}) == nil {
		return h.Handler.Handle(ctx, r)
	}
	switch repeats, due := h.history.add(describe(r), r.Time); {
	case !due:
		if r.Level = slog.LevelDebug; !h.Enabled(ctx, r.Level) {
			return nil
		}
	case repeats > 0:
		r = r.Clone()
		r.AddAttrs(slog.Int("repeats", repeats))
	}
	return h.Handler.Handle(ctx, r)
}

// varyingNumber matches a count, a duration or a port, but not the digits in a name such as n2 or db-2.
var varyingNumber = regexp.MustCompile(`([ :(=])[0-9][0-9.]*([nµm]?s\b)?`)

// path matches the name of a file or of an archive object, which can be new in each attempt.
var path = regexp.MustCompile(`\S+/\S+`)

// describe returns the text that identifies the failure in r.
func describe(r slog.Record) string {
	parts := []string{varyingNumber.ReplaceAllString(r.Message, "$1")}
	r.Attrs(func(a slog.Attr) bool {
		if v := a.Value.Resolve(); v.Kind() == slog.KindString {
			parts = append(parts, v.String())
		} else if err, ok := v.Any().(error); ok {
			parts = append(parts, varyingNumber.ReplaceAllString(path.ReplaceAllString(err.Error(), ""), "$1"))
		}
		return true
	})
	return strings.Join(parts, "\n")
}

// history holds the failures that were logged recently, by description.
type history struct {
	mu       sync.Mutex
	failures map[string]*failure
}

type failure struct {
	loggedAt time.Time
	repeats  int // reports since then
}

// add records a report, and returns whether to log it and how many were left out since the last line.
func (h *history) add(description string, now time.Time) (repeats int, due bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f := h.failures[description]; f != nil {
		if now.Sub(f.loggedAt) < Interval {
			f.repeats++
			return 0, false
		}
		repeats, *f = f.repeats, failure{loggedAt: now}
		return repeats, true
	}
	if len(h.failures) == maxFailures {
		maps.DeleteFunc(h.failures, func(_ string, f *failure) bool { return now.Sub(f.loggedAt) >= Interval })
	}
	if len(h.failures) < maxFailures {
		h.failures[description] = &failure{loggedAt: now}
	}
	return 0, true
}
