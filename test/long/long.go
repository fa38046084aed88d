// Package long marks the slow tests, which go test -short and ./scripts/test skip or shorten. CI runs
// those that ci.txt lists, and ./scripts/test --rest runs all others.
package long

import "testing"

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
