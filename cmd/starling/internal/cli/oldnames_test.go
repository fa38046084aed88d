package cli

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func TestOldNamesAreRefused(t *testing.T) {
	for line, suggestion := range map[string]string{
		"bench --json":                     "--output",
		"doctor node --base-interval 1h":   "--full-backup-interval",
		"doctor node --renew on":           "--wipe-and-rejoin",
		"drill failover n1 --for 5s":       "--duration",
		"drill failover n1 --how pause":    "--fault",
		"import b - --patience 1s":         "--retry-timeout",
		"lease list":                       "show",
		"lease list -o json":               "show",
		"server --base-interval 1h --help": "--full-backup-interval",
		"server --renew on --help":         "--wipe-and-rejoin",
	} {
		r := cli{}.run(t, strings.Fields(line)...)
		if r.code != cmdenv.ExitUsage || !strings.Contains(r.stderr, "did you mean "+suggestion+"?") {
			t.Errorf("%s: exit %d: %s", line, r.code, r.stderr)
		}
	}
}
