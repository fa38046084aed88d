// Package long marks the slow tests, which go test skips or shortens unless they are asked for. CI runs
// those that ci.txt lists, and ./scripts/test --rest runs all others.
package long

import (
	"flag"
	"fmt"
	"strings"
	"testing"
)

// Enabled reports whether the command line asks for the long tests. It does if it selects tests with -run,
// or has a flag that the tests define, such as -seeds or -rewrite. The flag -short overrides both.
func Enabled() bool {
	asked := false
	flag.Visit(func(f *flag.Flag) {
		asked = asked || f.Name == "test.run" && f.Value.String() != "" || !strings.HasPrefix(f.Name, "test.")
	})
	return asked && !testing.Short()
}

// SkipReason is the message of a long test that was not asked for.
const SkipReason = "long test: select it with -run, and without -short"

// Test skips a slow or timing-dependent test unless long tests are [Enabled].
func Test(t testing.TB) {
	t.Helper()
	if !Enabled() {
		t.Skip(SkipReason)
	}
}

// Rounds returns the number of iterations that a test should run: n if long tests are [Enabled], and
// otherwise a tenth of n.
func Rounds(n int) int {
	if Enabled() {
		return n
	}
	return max(n/10, 1)
}

// NotePrefix begins the lines that ./scripts/test shows although their test has passed.
const NotePrefix = "note: "

// Notef prints a result that matters even if the test passes.
func Notef(format string, args ...any) {
	text := strings.TrimSuffix(fmt.Sprintf(format, args...), "\n")
	fmt.Println(NotePrefix + strings.ReplaceAll(text, "\n", "\n"+NotePrefix))
}
