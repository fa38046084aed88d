package cmdflag

import (
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/timestamp"
	"github.com/starling-db/starling/internal/encoding/timespan"
)

// ParseTime parses a timestamp in any format of package timestamp, or a duration relative to now
// (5m means five minutes ago). now also supplies the local time zone.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if ago, err := timespan.Parse(text); err == nil && ago >= 0 {
		return now.Add(-ago).Truncate(time.Second), nil
	}
	t, err := timestamp.Parse(text, now)
	switch {
	case errors.Is(err, timestamp.ErrUnknownFormat):
		return t, fmt.Errorf("invalid time %q: use a form such as 2026-05-04T12:03:06Z, "+
			"\"2026-05-04 12:03:06\" for local time, or 5m for five minutes ago", text)
	case err != nil:
		return t, fmt.Errorf("invalid time %q: %w", text, err)
	case t.IsZero(): // the client would treat the zero time as "not set" and use a default time
		return t, fmt.Errorf("invalid time %q: this is the value of an unset timestamp", text)
	case t.Location() == now.Location() && t.Location() != time.UTC: // a local time
		if err := timespan.CheckLocalZone(now.Location()); err != nil {
			return t, fmt.Errorf("invalid time %q: %w, or add a UTC offset", text, err)
		}
	}
	return t, nil
}

// secondsFraction matches a time of day with a fraction of a second, even one that is zero.
var secondsFraction = regexp.MustCompile(`:\d\d[.,]\d`)

// ParseAt parses the --at of a command that reads the archive, which has states only for whole seconds. It
// prints a note if the time has a fraction, because the time of a change selects the state before it.
func ParseAt(env *cmdenv.Env, text string) (time.Time, error) {
	at, err := ParseTime(text, time.Now())
	if err != nil {
		return at, cmdenv.Usagef("--at: %w", err)
	}
	if second := at.Truncate(time.Second).UTC(); !second.Equal(at) || secondsFraction.MatchString(text) {
		env.Notef("Note: --at is rounded down to %s, before the changes of that second. To include them, use --at %s.",
			second.Format(time.RFC3339), second.Add(time.Second).Format(time.RFC3339))
	}
	return at, nil
}
