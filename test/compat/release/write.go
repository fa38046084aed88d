package release

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// GenerateGolden generates golden data by running the given test of the package test/compat/<name> against
// the release. It first copies the current test/compat into the release's sources. The test
// receives the absolute output path in its -write flag. The build tag release_NAME excludes files
// that the release cannot compile.
func (r Release) GenerateGolden(t testing.TB, root, name, test, to string) {
	t.Helper()
	r.RequireCommit(t, root)
	sources := filepath.Join(t.TempDir(), "sources")
	if err := r.ExportSources(root, sources, "test/compat"); err != nil {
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
