package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// TestArchiveCommandsRejectBadInput passes invalid input to the commands that need no cluster.
func TestArchiveCommandsRejectBadInput(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, args := range []string{"archive --key key", "other --key other.key"} {
		cli{}.mustRun(t, append([]string{"backup", "init"}, strings.Fields(args)...)...)
	}
	if err := errors.Join(os.Mkdir("photos", 0o755), os.WriteFile(filepath.Join("photos", "cat"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]struct {
		code int
		text string
	}{
		"verify archive":                       {cmdenv.ExitUsage, "--key is required"},
		"verify archive --key photos/cat":      {cmdenv.ExitUsage, "the key file must start with"},
		"verify archive --key absent":          {cmdenv.ExitUsage, "absent"},
		"verify archive --key other.key":       {cmdenv.ExitPrecondition, "created with a different key"},
		"verify photos --key key":              {cmdenv.ExitNotFound, "not found; check the location"},
		"verify ftp://host --key key":          {cmdenv.ExitUsage, "must be a directory"},
		"verify archive --key key":             {cmdenv.ExitFailed, "contains no backups yet"},
		"verify archive --key key --data 101%": {cmdenv.ExitUsage, "0% to 100%"},
		"prune archive --key key --keep -1d":   {cmdenv.ExitUsage, "number of days"},
		"prune archive --key key --keep 7":     {cmdenv.ExitUsage, "number of days"},
		"keep archive 5m --key key":            {cmdenv.ExitUsage, "invalid retention rule name"},
		"keep archive soon --name a --key key": {cmdenv.ExitUsage, `invalid time "soon"`},
		"keep archive --name a --key key":      {cmdenv.ExitUsage, "--name requires a TIME"},
		"keep archive --daily -1 --key key":    {cmdenv.ExitUsage, "must be 0 to"},
		"keep archive --key key":               {cmdenv.ExitFailed, "contains no backups yet"},
		"copy archive photos --key key": {
			cmdenv.ExitFailed, "is not empty and is not an archive (found cat)",
		},
		"copy archive absent --key key":               {cmdenv.ExitNotFound, "absent not found; create the directory"},
		"copy archive other --key key":                {cmdenv.ExitPrecondition, "created with a different key"},
		"copy archive s3://abc?where=there --key key": {cmdenv.ExitUsage, `parameter "where"`},
	} {
		if r := (cli{}).run(t, append([]string{"backup"}, strings.Fields(line)...)...); r.code != want.code ||
			!strings.Contains(r.stderr, want.text) {
			t.Errorf("%s: exit %d: %s", line, r.code, r.stderr)
		}
	}
}
