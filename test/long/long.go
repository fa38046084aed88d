// Package long marks the slow tests, which go test -short and ./scripts/test skip or shorten. CI runs
// those that ci.txt lists, and ./scripts/test --rest runs all others.
package long

import (
	"fmt"
	"strings"
	"testing"
)

// SkipReason is the message of a test that -short skips.
const SkipReason = "long test: run it without -short"

// Test skips a slow or timing-dependent test under -short.
func Test(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip(SkipReason)
	}
}

// Rounds returns the number of iterations that a test should run: n, or a tenth of n under -short.
func Rounds(n int) int {
	if testing.Short() {
		return max(n/10, 1)
	}
	return n
}

// NotePrefix begins the lines that ./scripts/test shows although their test has passed.
const NotePrefix = "note: "

// Notef prints a result that matters even if the test passes.
func Notef(format string, args ...any) {
	text := strings.TrimSuffix(fmt.Sprintf(format, args...), "\n")
	fmt.Println(NotePrefix + strings.ReplaceAll(text, "\n", "\n"+NotePrefix))
}
