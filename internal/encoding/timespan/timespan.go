// Package timespan parses the durations that users type in flags, arguments and settings, and
// checks the time zone of the local times that they type.
package timespan

import (
	"errors"
	"math"
	"strings"
	"time"
)

// ErrInvalid is returned for text that is not a duration, or that does not fit a time.Duration.
var ErrInvalid = errors.New("not a duration: use a number with a unit, such as 500ms, 10s, 36h or 7d")

// Parse accepts everything that time.ParseDuration does, optionally preceded by a number of days:
// "7d", "1.5d", "1d12h". A day is always 24 hours. A leading sign applies to the whole duration.
func Parse(text string) (time.Duration, error) {
	days, rest, found := strings.Cut(text, "d")
	if !found {
		d, err := time.ParseDuration(text)
		if err != nil {
			return 0, ErrInvalid
		}
		return d, nil
	}
	sign := time.Duration(1)
	if unsigned, negative := strings.CutPrefix(days, "-"); negative {
		sign, days = -1, unsigned
	} else {
		days = strings.TrimPrefix(days, "+")
	}
	// Both parts go through time.ParseDuration, which accepts too much. Reject a unit or a second
	// sign before the "d", and a sign or a bare 0 after it.
	if strings.Trim(days, "0123456789.") != "" || strings.ContainsAny(rest, "+-") || rest == "0" {
		return 0, ErrInvalid
	}
	hours, err := time.ParseDuration(days + "h")
	if err != nil {
		return 0, ErrInvalid
	}
	var extra time.Duration
	if rest != "" {
		if extra, err = time.ParseDuration(rest); err != nil {
			return 0, ErrInvalid
		}
	}
	if hours > (math.MaxInt64-extra)/24 {
		return 0, ErrInvalid
	}
	return sign * (24*hours + extra), nil
}
