package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/node/config"
)

// startNode starts a one-node cluster, and stops it when the test ends.
func startNode(t *testing.T, o spawn.Options) *spawn.Server {
	t.Helper()
	c, err := spawn.NewCluster(o)
	if err != nil {
		t.Fatal(err)
	}
	node := c.Servers[0]
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Stop(time.Minute); err != nil {
			t.Error(err)
		}
	})
	return node
}

// TestPackagedNode starts the program from the package with its configuration file.
func TestPackagedNode(t *testing.T) {
	binary := filepath.Join(unpackedDebDir, "usr/bin/starling")
	node := startNode(t, spawn.Options{
		Nodes: 1, Name: "packaged", Binary: binary, Dir: t.TempDir(),
		Args: []string{"--config", filepath.Join(unpackedDebDir, "etc/starling/starling.yaml")},
	})
	mustRun(t, nil, binary, "health", "--http-addr", node.HTTP, "--wait", "1m")
	if got := mustRun(t, nil, binary, "status", "--addr", node.Client, "-o", "json"); !strings.Contains(got, `"1.2.0-rc1"`) {
		t.Errorf("the node does not report its version: %s", got)
	}
	if got := mustRun(t, nil, binary, "version"); !regexp.MustCompile(`^starling 1\.2\.0-rc1 \([0-9a-f]{12}`).MatchString(got) {
		t.Errorf("%q names no version and commit", got)
	}
}

// TestSettingsFile uncomments every setting in the packaged file, and checks that all settings are
// present with their default values.
func TestSettingsFile(t *testing.T) {
	text := regexp.MustCompile(`(?m)^#([a-z-]+:)`).ReplaceAllString(string(generateConfigFile()), "$1")
	path := filepath.Join(t.TempDir(), "starling.yaml")
	text = strings.Replace(text, "\ndata-key:\n", "\ndata-key: /key\n", 1) // it must not be empty
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := config.Load(nil, nil, path)
	if err != nil {
		t.Fatal(err)
	}
	want := config.Default()
	want.Name, want.Dir, want.DataKey = got.Name, "/var/lib/starling", "/key"
	if !slices.Equal(got.Text(), want.Text()) {
		t.Errorf("got\n%v\nwant\n%v", got.Text(), want.Text())
	}
	if n := len(regexp.MustCompile(`(?m)^[a-z-]+:`).FindAllString(text, -1)); n != len(want.Text()) {
		t.Errorf("the file has %d keys, want %d", n, len(want.Text()))
	}
	for _, setting := range want.Text() {
		if strings.Count(text, "\n"+setting[0]+":") != 1 {
			t.Errorf("%s must occur exactly once", setting[0])
		}
	}
}

// systemdAnalyze returns the path of systemd-analyze and the environment that it needs.
func systemdAnalyze(t *testing.T) (path string, env []string) {
	t.Helper()
	if path, err := exec.LookPath("systemd-analyze"); err == nil {
		return path, nil
	}
	return fetchDebianProgram(t, "usr/bin/systemd-analyze", "systemd", "libsystemd-shared")
}

// TestSystemdUnit validates the server's unit with systemd-analyze.
func TestSystemdUnit(t *testing.T) {
	analyze, env := systemdAnalyze(t)
	text, err := os.ReadFile(filepath.Join(unpackedDebDir, "usr/lib/systemd/system/starling.service"))
	if err != nil {
		t.Fatal(err)
	}
	// The binary is not installed, so point the unit at the unpacked copy.
	unit := filepath.Join(t.TempDir(), "starling.service")
	here := strings.Replace(string(text), "/usr/bin/starling", filepath.Join(unpackedDebDir, "usr/bin/starling"), 1)
	if err := os.WriteFile(unit, []byte(here), 0o600); err != nil {
		t.Fatal(err)
	}
	if complaints := mustRun(t, env, analyze, "verify", "--man=no", unit); complaints != "" {
		t.Error(complaints)
	}
	report := mustRun(t, env, analyze, "security", "--offline=yes", unit)
	exposure := regexp.MustCompile(`Overall exposure level for starling.service: ([0-9.]+)`).FindStringSubmatch(report)
	if exposure == nil {
		t.Fatal(report)
	}
	if level, err := strconv.ParseFloat(exposure[1], 64); err != nil || level >= 3 {
		t.Errorf("exposure %s, want less than 3:\n%s", exposure[1], report)
	}
}

// TestInstallingStartsNothing runs the postinstall script with stub commands that record their
// arguments, and checks that it starts no service.
func TestInstallingStartsNothing(t *testing.T) {
	control, stubs := t.TempDir(), t.TempDir()
	mustRun(t, nil, "dpkg-deb", "--control", packagePath("deb"), control)
	calls := filepath.Join(stubs, "calls")
	for _, name := range []string{"systemctl", "systemd-sysusers"} {
		if err := os.WriteFile(filepath.Join(stubs, name), []byte("#!/bin/sh\necho "+name+" \"$@\" >>"+calls+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		args []string
		want string // expected substring of the output; empty means no output
	}{
		{[]string{"configure", ""}, "systemctl enable --now starling"},
		{[]string{"1"}, "systemctl enable --now starling"},
		{[]string{"configure", "1.1.0"}, "systemctl restart starling"},
		{[]string{"2"}, "systemctl restart starling"},
		{[]string{"abort-upgrade", "1.1.0"}, ""},
	} {
		got := mustRun(t, []string{"PATH=" + stubs + ":" + os.Getenv("PATH")}, "sh", append([]string{filepath.Join(control, "postinst")}, c.args...)...)
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%q: printed %q, want %q", c.args, got, c.want)
		}
	}
	called, err := os.ReadFile(calls)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(called)) {
		if line != "systemd-sysusers /usr/lib/sysusers.d/starling.conf\n" && line != "systemctl daemon-reload\n" {
			t.Errorf("installing runs %s", line)
		}
	}
}
