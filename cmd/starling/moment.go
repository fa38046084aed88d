package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/timespan"
)

// zones are the ways to write an offset from UTC behind a time. Z stands for none, and a time without any of them is a local one.
var zones = []string{"", "Z07:00", "Z0700", " Z07:00", " Z0700"}

// parseMoment reads a time as people and programs write it: RFC 3339, also with a space instead of the T or without an offset, or how long ago
// it is. now says what that is counted from, and which time is local.
func parseMoment(text string, now time.Time) (time.Time, error) {
	if ago, err := timespan.Parse(text); err == nil && ago >= 0 {
		return now.Add(-ago).Truncate(time.Second), nil
	}
	plain := strings.ToUpper(text)
	if before, utc := strings.CutSuffix(plain, "UTC"); utc {
		plain = strings.TrimSpace(before) + "Z"
	}
	plain = strings.Replace(plain, "T", " ", 1)
	for _, zone := range zones {
		for _, layout := range []string{"2006-01-02 15:04:05", "2006-01-02 15:04"} {
			if t, err := time.ParseInLocation(layout+zone, plain, now.Location()); err == nil {
				return t, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a time: write 2026-05-04T12:03:06Z, \"2026-05-04 12:03:06\" for local time, or 5m for five minutes ago", text)
}

// secondText is a whole second for people, in the form that --at takes.
func secondText(t time.Time) string { return t.UTC().Format(time.RFC3339) }
