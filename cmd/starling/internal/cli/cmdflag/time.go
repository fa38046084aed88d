package cmdflag

import (
	"errors"
	"fmt"
	"time"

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
	}
	return t, nil
}
