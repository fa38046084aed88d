package cmdflag

import (
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

func TestParseTimeRefusesLocalTimeInUnknownZone(t *testing.T) {
	// If Go cannot load the zone in TZ, the local zone has no offset and the name "UTC".
	fallback := time.Date(2026, 5, 4, 14, 0, 0, 0, time.FixedZone("UTC", 0))
	for tz, isKnown := range map[string]bool{"JST-9": false, ":Asia/Tokio": false, "": true, "UTC": true, "UTC0": true} {
		t.Setenv("TZ", tz)
		for text, isLocal := range map[string]bool{
			"2026-05-04 12:03:06": true, "May 4 12:03:06": true,
			"2026-05-04T12:03:06Z": false, "2026-05-04 12:03:06 +0900": false, "@1777896186": false, "5m": false,
		} {
			if _, err := ParseTime(text, fallback); (err != nil) != (isLocal && !isKnown) {
				t.Errorf("%q with TZ=%s: %v", text, tz, err)
			}
		}
	}
	t.Setenv("TZ", "Asia/Tokyo")
	if _, err := ParseTime("2026-05-04 12:03:06", fallback.In(time.FixedZone("Asia/Tokyo", 9*60*60))); err != nil {
		t.Error(err)
	}
}

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 5, 4, 14, 8, 6, 700_000_000, time.FixedZone("here", 2*60*60)) // 12:08:06.7 UTC
	for text, want := range map[string]string{
		"2026-05-04T12:03:06Z":       "2026-05-04T12:03:06Z",
		"2026-05-04t12:03:06z":       "2026-05-04T12:03:06Z",
		"2026-05-04T14:03:06+02:00":  "2026-05-04T12:03:06Z",
		"2026-05-04T12:03:06.250Z":   "2026-05-04T12:03:06Z",
		"2026-05-04 07:03:06-05:00":  "2026-05-04T12:03:06Z", // date --rfc-3339=seconds
		"2026-05-04 14:03:06 +0200":  "2026-05-04T12:03:06Z", // git log --date=iso
		"2026-05-04 12:03:06 UTC":    "2026-05-04T12:03:06Z",
		"2026-05-04T12:03:06UTC":     "2026-05-04T12:03:06Z",
		"2026-05-04 14:03:06":        "2026-05-04T12:03:06Z",
		"2026-05-04T14:03:06":        "2026-05-04T12:03:06Z",
		"2026-05-04 14:03":           "2026-05-04T12:03:00Z",
		"@1777896186":                "2026-05-04T12:03:06Z",
		"5m":                         "2026-05-04T12:03:06Z",
		"90s":                        "2026-05-04T12:06:36Z",
		"1h30m":                      "2026-05-04T10:38:06Z",
		"1d12h":                      "2026-05-03T00:08:06Z",
		"0s":                         "2026-05-04T12:08:06Z",
		"":                           "",
		"0001-01-01T00:00:00Z":       "",
		"noon":                       "",
		"-5m":                        "",
		"5":                          "",
		"12:03:06":                   "",
		"2026-05-04":                 "",
		"2026-02-30 12:03:06":        "",
		"2026-05-04 12:03:06 CEST":   "", // Go would parse this as UTC
		"2026-05-04T12:03:06Z later": "",
	} {
		got, err := ParseTime(text, now)
		if (err != nil) != (want == "") || err == nil && render.FormatTimeSeconds(got) != want {
			t.Errorf("%q: %v, %v; want %s", text, got, err, want)
		}
	}
}
