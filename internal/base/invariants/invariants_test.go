package invariants

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestOnlyTaggedBuildsHaveChecks compiles a package that has a check, and looks for the check's
// call in the generated code.
func TestOnlyTaggedBuildsHaveChecks(t *testing.T) {
	for tags, want := range map[string]bool{"": false, BuildTag: true} {
		assembly, err := exec.Command("go", "build", "-tags="+tags, "-gcflags=-S -l", "../../limit/inflight").CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, assembly)
		}
		if got := bytes.Contains(assembly, []byte("invariants.Failf")); got != want {
			t.Errorf("with tags %q, the code has a check: %t, want %t", tags, got, want)
		}
	}
}

func TestOnlyTestScriptsSetTheTag(t *testing.T) {
	for name, want := range map[string]bool{
		"scripts/common.sh": true, "scripts/test": true, "scripts/chaos": true,
		"scripts/bench": false, "scripts/image": false, "scripts/packages": false,
		"deploy/Dockerfile": false, "deploy/check/release/build.go": false,
	} {
		text, err := os.ReadFile("../../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(text), BuildTag); got != want {
			t.Errorf("%s sets the build tag: %t, want %t", name, got, want)
		}
	}
}
