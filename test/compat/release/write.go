package release

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// Write generates golden data with the release: it copies this tree's test/compat into the sources of
// the release, and runs a test of the package test/compat/name there. The test gets the absolute path
// of to as its flag -write. The build tag release_NAME excludes files that the release cannot compile.
func (r Release) Write(t testing.TB, root, name, test, to string) {
	t.Helper()
	r.RequireCommit(t, root)
	sources := filepath.Join(t.TempDir(), "sources")
	if err := r.Export(root, sources, "test/compat"); err != nil {
		t.Fatal(err)
	}
	to, err := filepath.Abs(to)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("go", "test", "-trimpath", "-count=1", "-vet=off", "-tags", "release_"+r.Name,
		"-run", "^"+test+"$", "./test/compat/"+name, "-args", "-write", to)
	cmd.Dir = sources
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s of the release %s: %v\n%s", test, r.Name, err, out)
	}
}
