package backupcmd

import (
	"bufio"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/restore"
)

func TestLaterStateNoticeIsOnlyAWarning(t *testing.T) {
	// Nodes of 0.8 send this text.
	notice := []string{"a transaction may be restored in part, because the archive has only a later state of an item; " +
		"restore to another second"}
	for _, missing := range [][]string{nil, {"a log segment is missing"}} {
		var out strings.Builder
		var plan client.Restoration
		env := &cmdenv.Env{Streams: cmdenv.Streams{Err: &out}, Stdout: bufio.NewWriter(io.Discard)}
		reportNewArchiveProblems(env, &plan, slices.Concat(notice, missing))
		if got := out.String(); strings.Count(got, restore.LaterStateNotice) != 1 ||
			strings.Contains(got, "the archive is incomplete") != (missing != nil) {
			t.Errorf("with the missing parts %q, the output is %q", missing, got)
		}
		if !slices.Equal(plan.Missing, missing) || !slices.Equal(plan.Warnings, notice) {
			t.Errorf("missing = %q, warnings = %q; want %q, %q", plan.Missing, plan.Warnings, missing, notice)
		}
	}
}

func TestRestoreOfPartialTransactionFailsUnlessAccepted(t *testing.T) {
	partial := client.Restoration{Warnings: []string{restore.LaterStateNotice}}
	if err := checkNoLaterStates(false, client.Restoration{}, partial); cmdenv.ExitCode(err) != cmdenv.ExitNotFound {
		t.Errorf("a restore with part of a transaction returned %v", err)
	}
	if err := errors.Join(checkNoLaterStates(true, partial), checkNoLaterStates(false, client.Restoration{})); err != nil {
		t.Error(err)
	}
}
