//go:build unix

package proctest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
)

// TestDocumentedBackupSetup enables backups with the commands in docs/operate/backup.md, and restores a
// dropped bucket.
func TestDocumentedBackupSetup(t *testing.T) {
	long.Test(t)
	out := runWithBackupsEnabled(t, `
starling bucket create carts
sleep 1
starling set tea green -b carts
sleep 1
at=$(date -u +%Y-%m-%dT%H:%M:%SZ)
starling bucket drop carts
until starling restore carts --at "$at" --to carts --apply; do sleep 1; done
starling get tea -b carts
`)
	if !strings.HasSuffix(out, "green") {
		t.Errorf("got %s", out)
	}
}

// runWithBackupsEnabled starts a node and enables backups with the commands in docs/operate/backup.md. It
// then runs the given shell commands, and returns the stdout of the whole script.
func runWithBackupsEnabled(t *testing.T, commands string) string {
	binary, err := Binary()
	if err != nil {
		t.Fatal(err)
	}
	addrs, err := spawn.FreeAddrs(4)
	if err != nil {
		t.Fatal(err)
	}
	blocks := shellBlocks(t, "docs/operate/backup.md")
	if len(blocks) < 2 || strings.Count(blocks[0], "\n") != 2 || blocks[1] != "starling backup enable\n" {
		t.Fatalf("the page does not begin with init, server and enable: %q", blocks)
	}
	dir := t.TempDir()
	if err := os.Symlink(binary, filepath.Join(dir, "starling")); err != nil {
		t.Fatal(err)
	}
	script := "set -e\n" + strings.TrimSuffix(blocks[0], "\n") + " 2> log &\ntrap 'kill $!; wait' EXIT\n" + // run the server in the background
		"starling health --addr $STARLING_ADDR --wait 30s\n" + blocks[1] + commands
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(spawn.ServerEnviron(), "PATH="+dir+":"+os.Getenv("PATH"), "STARLING_ADDR="+addrs[0], "STARLING_CLIENT_ADDR="+addrs[0],
		"STARLING_PEER_ADDR="+addrs[1], "STARLING_GOSSIP_ADDR="+addrs[2], "STARLING_HTTP_ADDR="+addrs[3])
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s%s", err, out, &stderr)
	}
	return string(out)
}
