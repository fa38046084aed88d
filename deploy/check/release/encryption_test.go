package main

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// TestDocumentedCredential checks that systemd accepts the manual's drop-in, and that the manual's
// commands and setting name the same credential.
func TestDocumentedCredential(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operate/encryption.md")
	if err != nil {
		t.Fatal(err)
	}
	dropIn := regexp.MustCompile("```ini\n(.*\n.*=(.+):(.+)\n[^`]*)```").FindStringSubmatch(string(page))
	if dropIn == nil {
		t.Fatal("the page has no drop-in with a credential")
	}
	name, file := dropIn[2], dropIn[3]
	for _, want := range []string{
		"--name=" + name + " data.key " + file + "\n", "`data-key: /run/credentials/starling.service/" + name + "`",
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	unit := filepath.Join(t.TempDir(), "starling.service")
	if err := os.WriteFile(unit, []byte(packagedFile(t, "usr/lib/systemd/system/starling.service")+dropIn[1]), 0o600); err != nil {
		t.Fatal(err)
	}
	analyze, env := systemdAnalyze(t)
	if complaints := mustRun(t, env, analyze, "verify", "--man=no", unit); complaints != "" {
		t.Error(complaints)
	}
}

// TestUnitShowsKeyErrors starts a node with the unit's environment. With the wrong key, the node must stay
// idle, because systemd would restart it forever. Without the key file, which may still appear, it exits.
func TestUnitShowsKeyErrors(t *testing.T) {
	binary, dir := filepath.Join(unpackedDebDir, "usr/bin/starling"), t.TempDir()
	key, settings := filepath.Join(dir, "data.key"), filepath.Join(dir, "starling.yaml")
	text := strings.Replace(packagedFile(t, "etc/starling/starling.yaml"), "#data-key:", "data-key: "+key, 1)
	if err := os.WriteFile(settings, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	systemd, err := net.ListenPacket("unixgram", filepath.Join(dir, "notify"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = systemd.Close() }()
	awaitStatus := func(node *spawn.Server, want string) {
		t.Helper()
		_ = systemd.SetReadDeadline(time.Now().Add(time.Minute))
		for message, n := make([]byte, 4096), 0; !regexp.MustCompile(want).Match(message[:n]); {
			if n, _, err = systemd.ReadFrom(message); err != nil {
				t.Fatalf("no status %q: %v\n%s", want, err, node.Tail(10))
			}
		}
	}
	env := []string{"NOTIFY_SOCKET=" + systemd.LocalAddr().String()}
	for line := range strings.Lines(packagedFile(t, "usr/lib/systemd/system/starling.service")) {
		if variable, ok := strings.CutPrefix(strings.TrimSpace(line), "Environment="); ok {
			env = append(env, variable)
		}
	}
	c, err := spawn.NewCluster(spawn.Options{
		Nodes: 1, Name: "keys", Binary: binary, Dir: dir, Args: []string{"--config", settings}, Env: env,
	})
	if err != nil {
		t.Fatal(err)
	}
	node := c.Servers[0]
	defer node.Kill()
	for _, start := range []struct {
		hasNewKey bool
		status    string
	}{
		{true, "^READY=1\n"},
		{true, "^READY=1\nSTATUS=needs an operator: .* encrypted with another data key"},
		{false, "^STATUS=.*data.key: no such file"},
	} {
		if start.hasNewKey {
			mustRun(t, nil, binary, "data-key", key)
		}
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
		awaitStatus(node, start.status)
		node.Kill()
		if err := os.RemoveAll(key); err != nil {
			t.Fatal(err)
		}
	}
}
