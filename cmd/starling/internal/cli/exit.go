package cli

import (
	"errors"
	"fmt"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
)

// archiveExitCodes maps errors of the commands that access a backup archive directly to exit codes.
// It supplements cmdenv.ExitCode. The first match wins.
var archiveExitCodes = []struct {
	err  error
	code int
}{
	{backup.ErrExists, cmdenv.ExitPrecondition},
	{store.ErrDenied, cmdenv.ExitPermission},
	{store.ErrNotFound, cmdenv.ExitNotFound},
	{archive.ErrWrongKey, cmdenv.ExitPrecondition},
	{history.ErrNotRestorable, cmdenv.ExitNotFound},
	{maintenance.ErrRuleNotFound, cmdenv.ExitNotFound},
	{maintenance.ErrRuleExists, cmdenv.ExitPrecondition},
	{maintenance.ErrRulesChanged, cmdenv.ExitPrecondition},
}

// withArchiveExitCode attaches an exit code to an archive error that has no specific code yet.
func withArchiveExitCode(err error) error {
	for _, row := range archiveExitCodes {
		if errors.Is(err, row.err) && cmdenv.ExitCode(err) == cmdenv.ExitFailed {
			return cmdenv.WithExitCode(err, row.code)
		}
	}
	return err
}

// exitCodeDescriptions holds the help text for each exit code, indexed by code.
var exitCodeDescriptions = []string{
	cmdenv.ExitOK:             "success",
	cmdenv.ExitFailed:         "failure",
	cmdenv.ExitUsage:          "usage error",
	cmdenv.ExitConnect:        "cannot connect",
	cmdenv.ExitPermission:     "permission denied",
	cmdenv.ExitNotFound:       "not found",
	cmdenv.ExitNoQuorum:       "no quorum, nothing written",
	cmdenv.ExitPrecondition:   "precondition failed",
	cmdenv.ExitOutcomeUnknown: "write outcome unknown",
	cmdenv.ExitCheckFailed:    "check failed",
	cmdenv.ExitSiblings:       "item has siblings",
}

func exitCodeHelp() string {
	codes := make([]string, len(exitCodeDescriptions))
	for code, meaning := range exitCodeDescriptions {
		codes[code] = fmt.Sprintf("%d %s", code, meaning)
	}
	return render.FormatColumns(codes)
}
