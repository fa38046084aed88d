package timespan

import (
	"math"
	"testing"
	"time"
)

var validDurations = map[string]time.Duration{
	"0":       0,
	"0d":      0,
	"500ms":   500 * time.Millisecond,
	"-1h30m":  -90 * time.Minute,
	"7d":      168 * time.Hour,
	"+7d":     168 * time.Hour,
	"1.5d":    36 * time.Hour,
	".25d":    6 * time.Hour,
	"1d12h":   36 * time.Hour,
	"-1d12h":  -36 * time.Hour,
	"2d3m4s":  48*time.Hour + 184*time.Second,
	"106751d": 106751 * 24 * time.Hour,

	"106751d23h47m16.854775807s": math.MaxInt64,
}

func TestParse(t *testing.T) {
	for text, want := range validDurations {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("Parse(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "7", "d", ".d", "7 d", "7D", "7days", "1d1d", "1h1d", "1d12", "1d0", "1d-1h", "--1d", "-+1d",
		"1.2.3d", "1e3d", "106752d", "106751d23h47m16.854775808s", "99999999999999999999d",
	} {
		if got, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) = %v, want an error", text, got)
		}
	}
}

// FuzzParse checks that Parse extends time.ParseDuration, and that overflow never flips the sign.
func FuzzParse(f *testing.F) {
	for text := range validDurations {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Parse(text)
		if want, stdErr := time.ParseDuration(text); stdErr == nil && (err != nil || got != want) {
			t.Errorf("Parse(%q) = %v, %v; want %v", text, got, err, want)
		}
		if err == nil && got != 0 && (got < 0) != (text[0] == '-') {
			t.Errorf("Parse(%q) = %v", text, got)
		}
	})
}
