package console

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/tools/humanize"
)

// formatDuration formats a duration without trailing zero units, for example 24h instead of
// 24h0m0s. It returns "" for a zero duration.
func formatDuration(d time.Duration) string {
	text := humanize.Duration(d)
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// formatAge formats a duration, rounded down. It uses seconds below one minute, hours and minutes
// below two days, and days from then on.
func formatAge(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Second:
		return "0s"
	case d < time.Minute:
		return formatDuration(d.Truncate(time.Second))
	case d < 2*day:
		return formatDuration(d.Truncate(time.Minute))
	}
	return pluralize(int(d/day), "day", "days")
}

// formatNumber formats a non-negative number with at least two significant digits.
func formatNumber(v float64) string {
	switch {
	case v >= 10:
		return formatInt(int64(math.Round(v)))
	case v > 0 && v < .001:
		return "<0.001"
	}
	return strconv.FormatFloat(v, 'g', 2, 64)
}

// formatLatency formats a latency in milliseconds or seconds.
func formatLatency(d time.Duration) string {
	if d >= time.Second {
		return formatNumber(d.Seconds()) + " s"
	}
	return formatNumber(d.Seconds()*1e3) + " ms"
}

// formatInt formats n with thousands separators.
func formatInt[N int | int64 | uint64](n N) string {
	text := strconv.FormatInt(int64(n), 10)
	for i := len(text) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// pluralize formats n followed by the singular or plural form of a noun.
func pluralize[N int | int64 | uint64](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return formatInt(n) + " " + many
}

// formatTimeToMinute formats t in UTC with minute precision.
func formatTimeToMinute(t time.Time) string { return formatTime(t, "2006-01-02 15:04 UTC") }

// formatTimeToSecond formats t in UTC with second precision.
func formatTimeToSecond(t time.Time) string { return formatTime(t, "2006-01-02 15:04:05 UTC") }

func formatTime(t time.Time, form string) string {
	if t.IsZero() || t.Unix() <= 0 {
		return "-"
	}
	return t.UTC().Format(form)
}
