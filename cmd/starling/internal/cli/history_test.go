package cli

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func TestHistoryLeadsToUndo(t *testing.T) {
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		g := startGuardedTable(t, configure)
		step := func(lines ...string) string {
			g.cli.mustRunLines(t, lines...)
			time.Sleep(2 * time.Second)
			return time.Now().UTC().Format(time.RFC3339)
		}
		advice := func(line string) string {
			r := g.cli.run(t, strings.Fields(line)...)
			t.Logf("%s\n%+v", line, r)
			_, command, _ := strings.Cut(r.stderr, "\n  starling ")
			command, _, _ = strings.Cut(command, "\n")
			return command
		}
		step("backup enable", "bucket create hits -n 1 --conflict counter")
		time.Sleep(5 * time.Minute)
		good := step("set k good", "set k good --sort s", "set k2 good", "set 7 --sort 1 -b tab "+guardedItem(7, 1))
		step("set k bad", "set k bad --sort s", "set k2 bad", "delete 7 --sort 1 -b tab", "counter add n 5 -b hits")
		step("set k bad")

		g.run("get k --at "+good, "good")
		g.run("get k -o json --at "+good, `"value":"good"`, `"at":"`+good)
		g.run("history k -o json", `"change":"written"`, `"notice":"gap"`, `"until":`)
		g.cli.wantLine(t, "get none --at "+good, cmdenv.ExitNotFound)
		g.cli.wantLine(t, "get k --at 2h", cmdenv.ExitNotFound)
		g.refusesLines("--at", "get k k2 --at 1s", "get k --at 1s -r all", "get k --at=")
		g.refusesLines("--key", "undo default --from 9s --to 1s --key=", "undo default --from 9s --to 1s --sort s")
		g.run(advice("history k") + " --apply")
		g.run("get k", "good")
		g.wantValues("default", "bad", "bad", "good")
		g.run(advice("history 7 --sort 1 -b tab") + " --apply")
		g.wantValues("tab", guardedItem(7, 1))
		step("counter add n 1 -b hits")
		g.run(advice("history n -b hits"), "5")
		g.ok(nil, g.adapter.DropBucket(g.adapterCtx, "tab"))
		g.run(advice("history 7 --sort 1 -b tab"), guardedItem(7, 1))
	})
}

func TestHistoryOfOddKeysAndValues(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		const key = "-a'$(b)\x1b"
		c.mustRun(t, "set", "--sort", "x y", "--", key, "\x1b[2J")
		terminal := cli{cluster: c.cluster, stdin: key, isTerminal: true}
		if r := terminal.run(t, "history", "-", "--sort", "x y"); !strings.Contains(r.stderr, `--key $'-a\x27$(b)\x1b' --sort 'x y'`) {
			t.Errorf("the undo command does not name the item: %q", r.stderr)
		}
		for _, line := range []string{"history -", "history - -o raw", "get - --at 0s", "get - --at 0s -o raw"} {
			r := terminal.run(t, append(strings.Fields(line), "--sort", "x y")...)
			if !strings.Contains(r.out, `\x1b[2J`) {
				t.Errorf("%s printed %q and %q", line, r.out, r.stderr)
			}
		}
	})
}
