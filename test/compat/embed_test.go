//go:build unix

package compat

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// embedderPackage is a program that runs a node through the packages node and node/config.
const embedderPackage = "./test/compat/testdata/embedder"

// TestEmbedderCompiles checks that a program that embeds a node, written against release 0.8,
// compiles against the current sources.
func TestEmbedderCompiles(t *testing.T) {
	if err := proctest.StatSources(); err != nil {
		t.Fatal(err)
	}
	compileEmbedder(t, moduleRoot)
}

// TestEmbedderCompilesInRelease checks that the same program still compiles against the old
// release. Otherwise, an edit to the program could hide an incompatible API change.
func TestEmbedderCompilesInRelease(t *testing.T) {
	long.Test(t)
	release.Eighth.RequireCommit(t, moduleRoot)
	sources := filepath.Join(t.TempDir(), "sources")
	if err := release.Eighth.ExportSources(moduleRoot, sources, embedderPackage); err != nil {
		t.Fatal(err)
	}
	compileEmbedder(t, sources)
}

func compileEmbedder(t *testing.T, sources string) {
	t.Helper()
	// Unlike go build, go list -export compiles a command without linking it.
	args := []string{"list", "-export"}
	if sources != moduleRoot { // the current sources share the build cache with this test instead
		args = append(args, "-trimpath")
	}
	cmd := exec.Command("go", append(args, embedderPackage)...)
	cmd.Dir = sources
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("failed to compile %s: %v\n%s", embedderPackage, err, out)
	}
}
