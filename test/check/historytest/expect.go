package historytest

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/test/history"
)

// RunCases runs check on each case in a subtest and compares the result with Case.Want.
func RunCases(t *testing.T, check func(*history.Run) []history.Violation, cases []Case) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			if c.Policy == "" {
				c.Policy = history.Siblings
			}
			s := New(c.Policy)
			c.Build(s)
			run := s.History()
			if c.Edit != nil {
				c.Edit(run)
			}
			got := check(run)
			switch {
			case c.Want == "" && len(got) > 0:
				t.Errorf("unexpected violations: %v", got)
			case c.Want != "" && len(got) == 0:
				t.Errorf("no violation, want %q", c.Want)
			case c.Want != "" && !strings.Contains(got[0].String(), c.Want):
				t.Errorf("%v, want %q", got, c.Want)
			}
		})
	}
}

// ExpectCounts compares a checker's counts with want, which has the form "2 judged, 1 excused (reason)".
func ExpectCounts(t testing.TB, c *history.Coverage, checker, want string) {
	t.Helper()
	_, rest, _ := strings.Cut(c.String(), "checker "+checker+": ")
	if got, _, _ := strings.Cut(rest, "\n"); got != want {
		t.Errorf("%s: got %q, want %q", checker, got, want)
	}
}
