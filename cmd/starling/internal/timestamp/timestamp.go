// Package timestamp parses the timestamps that users paste from logs and other tools. It rejects
// text that could denote more than one instant instead of guessing.
package timestamp

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// ErrUnknownFormat is returned for text that does not resemble any supported format.
var ErrUnknownFormat = errors.New("unknown timestamp format")

// Regular expression fragments from which the timestamp formats are built. They assume that the
// input has been converted to upper case and that its white space is collapsed to single spaces.
const (
	weekday   = `(?:(?P<weekday>MON|TUE|WED|THU|FRI|SAT|SUN)(?:S?DAY|NESDAY|RSDAY|URDAY)?,? )?`
	year      = `(?P<year>\d{4})`
	monthName = `(?P<month>[A-Z]{3,9})`
	day       = `(?P<day>\d\d?)`
	fraction  = `(?:[.,](?P<fraction>\d+))?`
	timeOfDay = `(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d)` + fraction + `)?` +
		`(?: ?(?P<half>[AP]M))?`
	offset = `[+-]\d\d(?::?\d\d)?`
	// An offset may be followed by the name of its zone, which adds no information.
	zoneNameSuffix = `(?: [A-Z]{3,5}| ` + offset + `| \([A-Z ]+\)|\[[A-Z_/]+\])?`
	zone           = `(?: ?(?:(?:GMT|UTC)?(?P<offset>` + offset + `)` + zoneNameSuffix +
		`|(?P<zone>Z|[A-Z]{2,5})))?`
	// ignoredSuffix matches two endings that are ignored: the monotonic clock reading that Go
	// prints after a time, and the logical counter that Starling prints after a hybrid logical
	// clock timestamp.
	ignoredSuffix = `(?: M=[+-][\d.]+|/\d+)?`
)

func compileFormat(pattern string) *regexp.Regexp { return regexp.MustCompile(`^` + pattern + `$`) }

var (
	formats = []*regexp.Regexp{
		// RFC 3339, SQL, Go, Python, Log4j, systemd and nginx
		compileFormat(weekday + year + `[-/](?P<month>\d\d)[-/](?P<day>\d\d)[T ]` + timeOfDay + zone + ignoredSuffix),
		// ISO 8601 basic format
		compileFormat(year + `(?P<month>\d\d)(?P<day>\d\d)T(?P<hour>\d\d)(?P<minute>\d\d)` +
			`(?:(?P<second>\d\d)` + fraction + `)?` + zone),
		// RFC 5322, HTTP and Apache access logs
		compileFormat(weekday + day + `[ /-]` + monthName + `[ /-]` + year + `[ :]` + timeOfDay + zone),
		// JavaScript
		compileFormat(weekday + monthName + ` ` + day + `,? ` + year + `,? ` + timeOfDay + zone),
		// the date command, in the C and British locales
		compileFormat(weekday + monthName + ` ` + day + ` ` + timeOfDay + zone + ` ` + year),
		compileFormat(weekday + day + ` ` + monthName + ` ` + timeOfDay + zone + ` ` + year),
		// git log and Apache error logs; journalctl and syslog omit the year
		compileFormat(weekday + monthName + ` ` + day + ` ` + timeOfDay + `(?: ` + year + `)?` + zone),
	}
	// git log --date=raw appends an offset, which does not affect a Unix time.
	unixTimeFormat      = compileFormat(`(?P<at>@)?(?P<digits>\d+)` + fraction + `(?: ` + offset + `)?`)
	ambiguousDateFormat = regexp.MustCompile(`^` + weekday + `\d\d?[-/.]\d\d?[-/.]\d\d`)
)

// Parse returns the instant that text denotes. If text has no time zone, Parse uses now.Location().
// If it has no year, Parse uses the most recent year in which the date is no later than tomorrow.
//
// The only zone abbreviations accepted are UTC, GMT and those of now.Location(), because
// abbreviations are not unique. Error messages do not quote the input.
func Parse(text string, now time.Time) (time.Time, error) {
	text = strings.ToUpper(strings.Join(strings.Fields(text), " "))
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	if f := matchCaptures(unixTimeFormat, text); f != nil {
		return f.parseUnixTime()
	}
	for _, format := range formats {
		if f := matchCaptures(format, text); f != nil {
			return f.toTime(now)
		}
	}
	if ambiguousDateFormat.MatchString(text) {
		return time.Time{}, errors.New("the order of day and month is ambiguous; write the date as YYYY-MM-DD")
	}
	return time.Time{}, ErrUnknownFormat
}

// timestampFields maps the named capture groups of a timestamp pattern to the text that they matched. A
// group that did not match is empty.
type timestampFields map[string]string

// matchCaptures returns the named capture groups of format in text, or nil if text does not match.
func matchCaptures(format *regexp.Regexp, text string) timestampFields {
	groups := format.FindStringSubmatch(text)
	if groups == nil {
		return nil
	}
	f := make(timestampFields)
	for i, name := range format.SubexpNames() {
		f[name] = groups[i]
	}
	return f
}

// parseDigits returns the value of digits that a format has matched, or 0 if there are none.
func parseDigits(digits string) int {
	n, _ := strconv.Atoi(digits)
	return n
}

func fractionToNanos(fraction string) int { return parseDigits((fraction + "000000000")[:9]) }

// parseUnixTime converts the matched Unix time. It infers the unit from the number of digits, which
// is unambiguous from 2001 to 2286.
func (f timestampFields) parseUnixTime() (time.Time, error) {
	const secondDigits = 10
	digits := f["digits"]
	switch n := len(digits); {
	case digits[0] == '0':
	case n == secondDigits, f["at"] == "" && (n == 13 || n == 16 || n == 19):
		seconds, err := strconv.ParseInt(digits[:secondDigits], 10, 64)
		return time.Unix(seconds, int64(fractionToNanos(digits[secondDigits:]+f["fraction"]))).UTC(), err
	}
	if f["at"] != "" {
		return time.Time{}, errors.New("@ must be followed by a Unix time in seconds, which has 10 digits")
	}
	return time.Time{}, errors.New("a number must be a Unix time in seconds (10 digits), milliseconds (13), " +
		"microseconds (16) or nanoseconds (19), or have a unit, as in 5m")
}

func (f timestampFields) toTime(now time.Time) (time.Time, error) {
	wall, err := f.toTimeIgnoringZone(now)
	if err != nil {
		return time.Time{}, err
	}
	if name := wall.Weekday().String(); !strings.HasPrefix(strings.ToUpper(name), f["weekday"]) {
		return time.Time{}, fmt.Errorf("the weekday does not match the date: %s is a %s",
			wall.Format(time.DateOnly), name)
	}
	switch {
	case f["offset"] != "":
		return withOffset(wall, f["offset"])
	case f["zone"] == "Z", f["zone"] == "UTC", f["zone"] == "GMT":
		return wall, nil
	}
	return inLocation(wall, f["zone"], now.Location())
}

// toTimeIgnoringZone returns the date and the time of day as if they were in UTC.
func (f timestampFields) toTimeIgnoringZone(now time.Time) (time.Time, error) {
	month, ok := parseMonth(f["month"])
	if !ok {
		return time.Time{}, ErrUnknownFormat
	}
	year, day := parseDigits(f["year"]), parseDigits(f["day"])
	if f["year"] == "" {
		tomorrow := now.AddDate(0, 0, 1)
		year = tomorrow.Year()
		if cmp.Or(cmp.Compare(month, tomorrow.Month()), cmp.Compare(day, tomorrow.Day())) > 0 {
			year--
		}
	}
	hour, minute, second := parseDigits(f["hour"]), parseDigits(f["minute"]), parseDigits(f["second"])
	if hour > 23 || minute > 59 || second > 59 || f["half"] != "" && (hour < 1 || hour > 12) {
		return time.Time{}, errors.New("the time of day is out of range")
	}
	switch f["half"] {
	case "AM":
		hour %= 12
	case "PM":
		hour = hour%12 + 12
	}
	wall := time.Date(year, month, day, hour, minute, second, fractionToNanos(f["fraction"]), time.UTC)
	if wall.Month() != month || wall.Day() != day {
		return time.Time{}, fmt.Errorf("the date %04d-%02d-%02d does not exist", year, month, day)
	}
	return wall, nil
}

func parseMonth(text string) (time.Month, bool) {
	if n, err := strconv.Atoi(text); err == nil {
		return time.Month(n), true
	}
	for m := time.January; m <= time.December; m++ {
		if strings.HasPrefix(strings.ToUpper(m.String()), text) {
			return m, true
		}
	}
	return 0, false
}

// withOffset returns the instant at which clocks at the given UTC offset, such as "+02:00", show
// the date and time in wall.
func withOffset(wall time.Time, offset string) (time.Time, error) {
	digits := strings.ReplaceAll(offset[1:], ":", "")
	hours, minutes := parseDigits(digits[:2]), parseDigits(digits[2:])
	if hours > 23 || minutes > 59 {
		return time.Time{}, fmt.Errorf("the UTC offset %s is out of range", offset)
	}
	utcOffset := time.Duration(hours)*time.Hour + time.Duration(minutes)*time.Minute
	if offset[0] == '-' {
		utcOffset = -utcOffset
	}
	return wall.Add(-utcOffset), nil
}

// inLocation returns the instant at which clocks in loc show the date and time in wall. It fails if
// a clock change skipped or repeated that time. A non-empty abbreviation, such as CEST, must match
// the zone that loc uses at that instant.
func inLocation(wall time.Time, abbreviation string, loc *time.Location) (time.Time, error) {
	var found []time.Time
	// Try the zone's UTC offsets from one day earlier and one day later. They differ if there is a
	// clock change, such as the start of daylight saving time, near wall.
	for _, days := range []int{-1, 1} {
		_, offsetSeconds := wall.AddDate(0, 0, days).In(loc).Zone()
		t := wall.Add(-time.Duration(offsetSeconds) * time.Second).In(loc)
		name, actual := t.Zone()
		if actual == offsetSeconds && (abbreviation == "" || strings.EqualFold(name, abbreviation)) {
			found = append(found, t)
		}
	}
	switch {
	case len(found) == 0 && abbreviation != "":
		return time.Time{}, fmt.Errorf("the zone abbreviation %s is ambiguous, because it is neither UTC nor "+
			"the local zone at that time; replace it with a UTC offset, such as +02:00", abbreviation)
	case len(found) == 0:
		return time.Time{}, errors.New("this local time was skipped by a clock change; add a UTC offset")
	case !found[0].Equal(found[len(found)-1]):
		return time.Time{}, fmt.Errorf("this local time occurred twice because of a clock change; add %s or %s",
			found[0].Format("-07:00"), found[1].Format("-07:00"))
	}
	return found[0], nil
}
