package backupcmd

import (
	"bufio"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/restore"
)

func TestLaterStateNoticeIsOnlyAWarning(t *testing.T) {
	notice := []string{restore.PartialTransactionNotice}
	for _, missing := range [][]string{nil, {"a log segment is missing"}} {
		var out strings.Builder
		var plan client.Restoration
		env := &cmdenv.Env{Streams: cmdenv.Streams{Err: &out}, Stdout: bufio.NewWriter(io.Discard)}
		reportNewArchiveProblems(env, &plan, slices.Concat(notice, missing))
		if got := out.String(); strings.Count(got, restore.PartialTransactionNotice) != 1 ||
			strings.Contains(got, "the archive is incomplete") != (missing != nil) {
			t.Errorf("with the missing parts %q, the output is %q", missing, got)
		}
		if !slices.Equal(plan.Missing, missing) || !slices.Equal(plan.Warnings, notice) {
			t.Errorf("missing = %q, warnings = %q; want %q, %q", plan.Missing, plan.Warnings, missing, notice)
		}
	}
}
