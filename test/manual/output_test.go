//go:build unix

package manual

import (
	"regexp"
	"strings"
	"testing"
	"unicode"
)

var (
	// volatile matches the parts of an output that differ between runs, except for tokens.
	volatile = regexp.MustCompile(strings.Join([]string{
		`(\d{4}-\d\d-\d\d[T ])?\d\d:\d\d:\d\d[.\d]*Z?`,
		`127\.0\.0\.1:\d+`,
		`\b(\d[.\d]* ?(ns|µs|ms|s|m|h|d))+\b`,
		`\b\d replicas\b`,
	}, "|"))
	longWord = regexp.MustCompile(`[\w-]{16,}`)
)

// normalize removes white space and replaces everything that differs between runs.
func normalize(output string) string {
	output = longWord.ReplaceAllStringFunc(output, func(word string) string {
		mixedCase := word != strings.ToUpper(word) && word != strings.ToLower(word)
		if mixedCase || strings.ContainsFunc(word, unicode.IsDigit) {
			return "*"
		}
		return word // a name, such as an error reason
	})
	return strings.Join(strings.Fields(volatile.ReplaceAllString(output, "*")), "")
}

// matchesOutput reports whether got is the output that a page shows. An ellipsis matches anything.
func matchesOutput(got, shown string) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(normalize(shown)), "…", ".*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(normalize(got))
}

func TestMatchesOutput(t *testing.T) {
	for _, c := range []struct {
		got, shown string
		want       bool
	}{
		{"a   b\r\n", "a b", true},
		{"a\nb\nc", "a\n…\nc", true},
		{"at 2027-01-02T03:04:05.6Z in 1m2.5s", "at 2026-12-21T04:07:17Z in 855µs", true},
		{"context AQHOPjMErffh0gGilshI", "context AQHOgGilshIhgAAAgGilshHt", true},
		{"count 4", "count 5", false},
		{"a\nwarning", "a", false},
		{"a", "a\n…\nc", false},
		{"QUORUM_UNAVAILABLE", "TRANSACTION_CONFLICT", false},
	} {
		if got := matchesOutput(c.got, c.shown); got != c.want {
			t.Errorf("matchesOutput(%q, %q) = %v", c.got, c.shown, got)
		}
	}
}
