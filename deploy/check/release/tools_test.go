package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// mustRun runs a command that must succeed and returns its combined output.
func mustRun(t *testing.T, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// fetchDebianProgram extracts a program from Debian packages without installing them. It returns the program's
// path and the environment that it needs.
func fetchDebianProgram(t *testing.T, program string, packages ...string) (path string, env []string) {
	t.Helper()
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skipf("%s is not in PATH, and there is no apt-get to fetch it", program)
	}
	dir := t.TempDir()
	fetch := exec.CommandContext(t.Context(), "sh", "-ec",
		`apt-get -q download "$@" || { apt-get -q update && apt-get -q download "$@"; }; for p in *.deb; do dpkg -x "$p" .; done`, "sh")
	fetch.Args, fetch.Dir = append(fetch.Args, packages...), dir
	if out, err := fetch.CombinedOutput(); err != nil {
		t.Fatalf("fetch %s: %v:\n%s", program, err, out)
	}
	libraries, err := filepath.Glob(filepath.Join(dir, "usr/lib/*-linux-gnu*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range libraries {
		libraries = append(libraries, filepath.Join(l, "systemd"))
	}
	return filepath.Join(dir, program), []string{
		"LD_LIBRARY_PATH=" + strings.Join(libraries, ":"), "RPM_CONFIGDIR=" + filepath.Join(dir, "usr/lib/rpm"),
	}
}
