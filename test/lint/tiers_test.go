//go:build unix

package lint

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

func TestDefaultTierOmitsNodesAndTestTools(t *testing.T) {
	commands, _, err := runScript(t, "no command", "scripts/test")
	if want := "-short m/small m/big ./cmd/starling -skip ^(Test"; err != nil || !strings.Contains(strings.Join(commands, "\n"), want) {
		t.Errorf("got %q, %v; want a run of %q", commands, err, want)
	}
	if _, _, err := runScript(t, "-short", "scripts/test"); err == nil {
		t.Error("the script passed although the tests failed")
	}
}

func TestRepeatContinuesPastFailures(t *testing.T) {
	commands, _, err := runScript(t, "Changed ./node", "scripts/test", "--repeat", "base")
	if err == nil {
		t.Error("the script passed although a test failed")
	}
	if want := "-count 7 -cpu 1,2,16 -run Changed ./ring"; !strings.Contains(strings.Join(commands, "\n"), want) {
		t.Errorf("got %q, want a run of %q", commands, want)
	}
}

// The fake go command claims another release, so CI must fetch the one that the workflows install.
func TestCIPinsGoAndReportsCPUTime(t *testing.T) {
	long.Test(t)
	commands, output, err := runScript(t, "no command", ".ci/run", "simulation")
	if err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`ok +simulation +\d+ s, CPU +\d+ of +\d+ s`).MatchString(output) {
		t.Error("the summary lacks the CPU time and the budget")
	}
	release := regexp.MustCompile(`download go(\S+)`).FindStringSubmatch(strings.Join(commands, "\n"))
	if release == nil {
		t.Fatalf("CI fetched no Go release: %q", commands)
	}
	for _, name := range []string{"ci.yml", "nightly.yml"} {
		text, err := os.ReadFile("../../.github/workflows/" + name)
		if err != nil || !strings.Contains(string(text), `go-version: "`+release[1]+`"`) {
			t.Errorf("%s does not install Go %s (%v)", name, release[1], err)
		}
	}
}
