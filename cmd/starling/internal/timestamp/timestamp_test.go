package timestamp

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func berlinLocation(t testing.TB) *time.Location {
	loc, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return loc
}

// textsByFraction lists 2026-05-04T12:03:06Z as various tools print it, keyed by the fraction of a second
// that the text adds. Texts without a zone are in Berlin time.
var textsByFraction = map[time.Duration][]string{
	0: {
		"Mon May  4 14:03:06 CEST 2026",    // date(1)
		"Mon May  4 02:03:06 PM CEST 2026", // date, en_US
		"Mon 04 May 2026 12:03:06 PM UTC",  // date, en_US with older glibc
		"Mon  4 May 14:03:06 CEST 2026",    // date, en_GB
		"Mon May  4 15:03:06 +03 2026",     // date in a zone without an abbreviation
		"Mon May  4 12:03:06 UTC 2026\n",   // date -u
		"Mon, 04 May 2026 17:48:06 +0545",  // date -R
		"Mon, 04 May 2026 12:03:06 GMT",    // HTTP
		"May 04 14:03:06",                  // journalctl
		"2026-05-04T14:03:06+0200",         // journalctl -o short-iso
		"Mon 2026-05-04 14:03:06 CEST",     // systemctl status
		"Mon May 4 05:03:06 2026 -0700",    // git log
		"1777896186 -0700",                 // git log --date=raw
		"2026-05-04 08:33:06-03:30",        // PostgreSQL
		"2026-05-04 12:03:06 +0000 UTC",    // Go
		"2026-05-04 15:03:06 +0300 +03",    // Go
		"2026/05/04 14:03:06",              // Go's log package, nginx
		"[04/May/2026:05:03:06 -0700]",     // Apache access log
		"04/May/2026:12:03:06 +0000",
		"20260504T120306Z", // ISO 8601 basic format, archive object names
		"20260504T140306+0200",
		"Mon May 04 2026 14:03:06 GMT+0200 (Central European Summer Time)", // JavaScript
		"2026-05-04T14:03:06+02:00[Europe/Berlin]",                         // Java
		"Monday, May 4, 2026 2:03:06\u202fPM",
		"2026-05-04 12:03:06 UTC", // Starling's console
		"1777896186",
		"@1777896186",
	},
	123 * time.Millisecond: {
		"2026-05-04 12:03:06.123+00",                      // PostgreSQL
		"2026-05-04 05:03:06.123 -0700 PDT m=+0.00001234", // Go
		"2026-05-04T12:03:06.123000+00:00",                // Python
		"2026-05-04T14:03:06.123000",
		"2026-05-04 14:03:06,123", // Log4j
		"04 May 2026 14:03:06,123",
		"2026-05-04T14:03:06,123000000+02:00", // date -Ins
		"May 04 14:03:06.123000",              // journalctl -o short-precise
		"[Mon May 04 14:03:06.123000 2026]",   // Apache error log
		"04-May-2026 14:03:06.123",            // Tomcat
		"2026-05-04T12:03:06.123Z/7",          // Starling's HLC timestamps
		"20260504T120306.123Z",
		"1777896186.123",
		"@1777896186.123",
		"1777896186123",
		"1777896186123000",
		"1777896186123000000",
	},
}

func TestParseAcceptsOtherToolsOutput(t *testing.T) {
	now := time.Date(2026, 5, 20, 9, 0, 0, 0, berlinLocation(t))
	for fraction, texts := range textsByFraction {
		want := time.Date(2026, 5, 4, 12, 3, 6, 0, time.UTC).Add(fraction)
		for _, text := range texts {
			if got, err := Parse(text, now); err != nil || !got.Equal(want) {
				t.Errorf("%q: %v, %v; want %v", text, got, err, want)
			}
		}
	}
}

func TestParseResolvesLocalTimes(t *testing.T) {
	now := time.Date(2027, 1, 1, 9, 0, 0, 0, berlinLocation(t))
	for text, want := range map[string]string{
		"Dec 31 23:30:00":          "2026-12-31T22:30:00Z",
		"Jan 01 08:00:00":          "2027-01-01T07:00:00Z",
		"Jan 01 10:00:00":          "2027-01-01T09:00:00Z", // in the future, not a year ago
		"2026-10-25 02:30:00 CEST": "2026-10-25T00:30:00Z",
		"2026-10-25 02:30:00 CET":  "2026-10-25T01:30:00Z",
		"2026-10-25 03:00:00":      "2026-10-25T02:00:00Z",
		"2026-12-01 12:10 AM":      "2026-11-30T23:10:00Z",
	} {
		if got, err := Parse(text, now); err != nil || got.UTC().Format(time.RFC3339) != want {
			t.Errorf("%q: %v, %v; want %s", text, got, err, want)
		}
	}
}

func TestParseRejectsAmbiguousText(t *testing.T) {
	now := time.Date(2026, 11, 1, 9, 0, 0, 0, berlinLocation(t))
	for text, want := range map[string]string{
		"Mon May  4 14:03:06 IST 2026": "abbreviation IST is ambiguous",
		"2026-05-04 14:03:06 CET":      "abbreviation CET is ambiguous",
		"04/05/2026 14:03:06":          "order of day and month",
		"4.5.26 14:03":                 "order of day and month",
		"2026-10-25 02:30:00":          "add +02:00 or +01:00",
		"2026-03-29 02:30:00":          "skipped by a clock change",
		"Tue May  4 12:03:06 UTC 2026": "2026-05-04 is a Monday",
		"2026-02-30 12:03:06":          "2026-02-30 does not exist",
		"2026-13-01 12:03:06":          "2026-13-01 does not exist",
		"2026-05-04 24:00:00":          "time of day",
		"2026-05-04 14:03:06 PM":       "time of day",
		"2026-05-04 14:03:06+02:60":    "offset +02:60",
		"20260504":                     "must be a Unix time",
		"20260504120306":               "must be a Unix time",
		"0000000000":                   "must be a Unix time",
		"@1777896186123":               "in seconds",
		"Mai 04 14:03:06":              "unknown",
		"2026-05-04":                   "unknown",
		"[":                            "unknown",
	} {
		if got, err := Parse(text, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v; want an error with %q", text, got, err, want)
		}
	}
}

// FuzzParse checks that Parse agrees with the standard library wherever both accept the text.
func FuzzParse(f *testing.F) {
	now := time.Date(2026, 5, 20, 9, 0, 0, 0, berlinLocation(f))
	for _, texts := range textsByFraction {
		for _, text := range texts {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Parse(text, now)
		for _, layout := range []string{time.RFC3339, time.RFC1123Z, time.RubyDate} {
			if want, other := time.Parse(layout, text); err == nil && other == nil && !got.Equal(want) {
				t.Errorf("%q: %v; want %v", text, got, want)
			}
		}
	})
}
