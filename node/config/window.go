package config

import (
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/encoding/timespan"
)

// Window is a daily time range. The zero Window covers the whole day.
type Window struct {
	// hasRange is true if the window is limited to the range below, and false if it covers the whole
	// day. from and until are times of day, as offsets from midnight. If until is before from, the
	// window spans midnight.
	hasRange    bool
	from, until time.Duration
}

// ParseWindow parses a range such as "22:00-06:00". The empty string means the whole day.
func ParseWindow(text string) (w Window, err error) {
	if text == "" {
		return Window{}, nil
	}
	from, until, ok := strings.Cut(text, "-")
	if ok {
		w.hasRange = true
		if w.from, ok = parseTimeOfDay(from); ok {
			w.until, ok = parseTimeOfDay(until)
		}
	}
	if !ok {
		return Window{}, fmt.Errorf(
			"invalid time window %q: use a start and an end time, such as 22:00-06:00", truncate(text))
	}
	if w.from == w.until {
		return Window{}, fmt.Errorf("invalid time window %q: the start and end times must differ; "+
			"leave the setting empty to allow the whole day", truncate(text))
	}
	if err := timespan.CheckLocalZone(time.Local); err != nil {
		return Window{}, fmt.Errorf("the time window %q is in local time, but %w", truncate(text), err)
	}
	return w, nil
}

// parseTimeOfDay parses "hh:mm" as an offset from midnight, and reports whether text is valid.
func parseTimeOfDay(text string) (time.Duration, bool) {
	const form = "15:04"
	t, err := time.Parse(form, text)
	if err != nil || len(text) != len(form) {
		return 0, false
	}
	return time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute, true
}

// String returns the form that ParseWindow accepts.
func (w Window) String() string {
	if !w.hasRange {
		return ""
	}
	clock := func(d time.Duration) string { return fmt.Sprintf("%02d:%02d", int(d.Hours()), int(d.Minutes())%60) }
	return clock(w.from) + "-" + clock(w.until)
}

// Contains reports whether t, in its own location, is in the window. The start is inclusive and the
// end is exclusive.
func (w Window) Contains(t time.Time) bool {
	if !w.hasRange {
		return true
	}
	// Use wall-clock time, which differs from the time since midnight when daylight saving time
	// changes.
	at := time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
	if w.from < w.until {
		return w.from <= at && at < w.until
	}
	return w.from <= at || at < w.until
}
