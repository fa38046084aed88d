// Package invariantstest tests that the checks of internal/base/invariants detect violations.
package invariantstest

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/base/invariants"
)

// WantViolation fails the test unless f violates an invariant whose message contains want. It skips
// the test in a build without invariant checks.
func WantViolation(t *testing.T, want string, f func()) {
	t.Helper()
	if !invariants.Enabled {
		t.Skip("requires -tags " + invariants.BuildTag)
	}
	defer func() {
		t.Helper()
		got := recover()
		message, _ := got.(string)
		if !strings.HasPrefix(message, invariants.MessagePrefix) || !strings.Contains(message, want) {
			t.Errorf("got panic %v, want a violated invariant with %q", got, want)
		}
	}()
	f()
}
