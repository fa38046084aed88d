package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func TestImportRetryTimeoutAlias(t *testing.T) {
	help := cli{}.mustRun(t, "import", "--help")
	for _, line := range []string{
		`--retry-timeout duration +\w.* \(default 30s\)`,
		`--patience duration +alias of --retry-timeout \(default 30s\)`,
	} {
		if !regexp.MustCompile(line).MatchString(help) {
			t.Errorf("help does not match %s:\n%s", line, help)
		}
	}
	r := cli{}.run(t, "import", "b", "-", "--retry-timeout", "1s", "--patience", "2s")
	if r.code != cmdenv.ExitUsage || !strings.Contains(r.stderr, "conflicts with --retry-timeout 1s") {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
}
