package cli

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// An unset shell variable must not widen an undo to the whole bucket.
func TestUndoRejectsAnEmptyPrefix(t *testing.T) {
	r := cli{}.run(t, "undo", "b", "--from", "15m", "--to", "5m", "--prefix", "", "--apply", "--addr", unusedAddr(t))
	if r.code != cmdenv.ExitUsage || !strings.Contains(r.stderr, "--prefix is empty") {
		t.Errorf("got %+v", r)
	}
}
