package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/memcluster"
)

// watchFor watches a bucket for a given time while an action runs, and then interrupts the command.
func watchFor(t *testing.T, c cli, d time.Duration, do func(), args ...string) runResult {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	c.ctx = ctx
	done := make(chan runResult)
	go func() { done <- c.run(t, append([]string{"watch"}, args...)...) }()
	time.Sleep(2 * time.Second)
	do()
	return <-done
}

func TestWatch(t *testing.T) {
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.StartWith(t, configure, "default")}
		if r := c.run(t, "watch", "default"); r.code != cmdenv.ExitPrecondition ||
			!strings.Contains(r.stderr, "starling backup enable") {
			t.Errorf("without an archive: exit %d: %s", r.code, r.stderr)
		}
		c.mustRun(t, "backup", "enable")
		time.Sleep(3 * time.Second)
		c.mustRun(t, "set", "tea:1", "green")
		c.mustRun(t, "set", "coffee", "black")

		r := watchFor(t, c, 20*time.Second, func() {
			c.mustRun(t, "set", "tea:2", "white")
			c.mustRun(t, "delete", "tea:1")
		}, "default", "--prefix", "tea:", "--from", "beginning")
		last := map[string]string{}
		for line := range strings.Lines(r.out) {
			cells := strings.Fields(line)
			last[cells[1]] = strings.Join(cells[2:], " ")
		}
		if want := map[string]string{
			"PARTITION": "KEY SORT KEY VALUE", "tea:1": "(deleted)", "tea:2": "white",
		}; r.code != cmdenv.ExitOK || !maps.Equal(last, want) {
			t.Errorf("exit %d: %q, want %q\n%s", r.code, last, want, r.stderr)
		}
		_, from, hasResumeTime := strings.Cut(strings.TrimSpace(r.stderr), "--from ")
		if at, err := time.Parse(time.RFC3339, from); !hasResumeTime || err != nil || time.Since(at) > time.Minute {
			t.Errorf("no valid resume time in stderr: %s", r.stderr)
		}

		r = watchFor(t, c, 10*time.Second, func() {
			c.mustRun(t, "set", "milk", "2 %")
		}, "default", "--from", from, "-o", "json")
		var keys []string
		for line := range strings.Lines(r.out) {
			var l struct {
				Partition string `json:"partition_key"`
				Until     time.Time
			}
			if err := json.Unmarshal([]byte(line), &l); err != nil || (l.Partition == "") == l.Until.IsZero() {
				t.Errorf("%s: %v", line, err)
			}
			if l.Partition != "" {
				keys = append(keys, l.Partition)
			}
		}
		if r.code != cmdenv.ExitOK || fmt.Sprint(keys) != "[milk]" {
			t.Errorf("exit %d, %q\n%s%s", r.code, keys, r.out, r.stderr)
		}
		if r := c.run(t, "watch", "default", "--from", "25h"); r.code != cmdenv.ExitPrecondition ||
			!strings.Contains(r.stderr, "--from beginning") {
			t.Errorf("too old: exit %d: %s", r.code, r.stderr)
		}
	})
	for _, args := range [][]string{{"watch"}, {"watch", "default", "--from", "yesterday"}} {
		if r := (cli{}).run(t, args...); r.code != cmdenv.ExitUsage {
			t.Errorf("%q: exit %d: %s", args, r.code, r.stderr)
		}
	}
}
