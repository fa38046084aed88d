package cli

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
)

func TestImportAndExportOfTableWithStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGuardedTable(t, func(*config.Config) {})
		g.setStream(true)
		g.putPending(1, []byte(guardedItem(1, 1)))
		g.putPending(2, nil)
		c := g.cli
		c.stdin = c.mustRun(t, "export", "tab", "-o", "json")
		c.mustRun(t, "import", "copy", "-")
		g.wantValues("copy", guardedItem(1, 1))

		c.stdin = strings.Repeat(c.stdin, 500)
		c.expectImport(t, "tab -", cmdenv.ExitUsage, "import stopped", "its stream", " 0 failed")
	})
}
