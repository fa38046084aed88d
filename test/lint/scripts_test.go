package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// earlyExitPipePattern matches a pipe into a command that exits before it has read all of its input.
var earlyExitPipePattern = regexp.MustCompile(`[^|]\|\s*(head\b|grep\s+-\w*[qm]).*`)

// TestScriptsDrainPipes checks that no script can fail at random. With pipefail set, a pipeline
// fails if its reader exits first and the writer then receives SIGPIPE.
func TestScriptsDrainPipes(t *testing.T) {
	scripts, err := filepath.Glob("../../scripts/*")
	if err != nil || len(scripts) == 0 {
		t.Fatalf("found %d scripts: %v", len(scripts), err)
	}
	for _, name := range append(scripts, "../../.ci/run") {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, pipe := range earlyExitPipePattern.FindAllString(string(text), -1) {
			t.Errorf("%s: the reader may exit before the writer: %s", name, strings.TrimSpace(pipe))
		}
	}
}
