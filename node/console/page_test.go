package console

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// Every CLI command initializes this package, so it must leave the templates until a page is rendered.
func TestInitializationIsCheap(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^$")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	match := regexp.MustCompile(`(?m)^init \S+/node/console @.* (\d+) allocs$`).FindSubmatch(trace)
	if err != nil || match == nil {
		t.Fatalf("failed to trace the initialization: %v\n%s", err, trace)
	}
	if allocs, _ := strconv.Atoi(string(match[1])); allocs > 1000 {
		t.Errorf("the initialization makes %d allocations, want at most 1000", allocs)
	}
}
