package lint

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestKeysAreIgnored checks that neither git nor the image's build picks up the keys that the
// documented commands create in a clone.
func TestKeysAreIgnored(t *testing.T) {
	git := func(args ...string) error {
		return exec.CommandContext(t.Context(), "git", append([]string{"-C", "../.."}, args...)...).Run()
	}
	if err := git("rev-parse", "--git-dir"); err != nil {
		t.Skipf("not a git clone: %v", err)
	}
	for path, want := range map[string]bool{
		"certs/ca.key": true, "deploy/certs/ca.key": true, "admin/admin.key": true, "starling.key": true,
		"internal/security/certs/certs.go": false, "test/sim/testdata/archive.key": false,
	} {
		if err := git("check-ignore", "--quiet", "--no-index", path); (err == nil) != want {
			t.Errorf("git ignores %s: %t, want %t (%v)", path, err == nil, want, err)
		}
	}
	patterns, err := os.ReadFile("../../.dockerignore")
	if err != nil || !slices.Contains(strings.Split(string(patterns), "\n"), "**/*.key") {
		t.Errorf(".dockerignore lacks **/*.key (%v)", err)
	}
}
