package cli

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/long"
)

// runningDev is a running "starling dev" command.
type runningDev struct {
	addr string // client address of the last node
	stop func() string
}

// startDev runs dev and waits until it is ready. stop interrupts it and returns its stderr.
func startDev(t *testing.T, args ...string) runningDev {
	t.Helper()
	ctx, interrupt := context.WithTimeout(t.Context(), time.Minute)
	out, stdout := io.Pipe()
	var errs bytes.Buffer
	done := make(chan int, 1)
	go func() {
		code := run(ctx, append([]string{"dev"}, args...), cmdenv.Streams{
			In: strings.NewReader(""), Out: stdout, Err: &errs, IsTerminal: func(io.Writer) bool { return false },
		})
		_ = stdout.Close() // never fails
		done <- code
	}()
	d := runningDev{}
	d.stop = sync.OnceValue(func() string {
		interrupt()
		if code := <-done; code != cmdenv.ExitOK || d.addr == "" {
			t.Errorf("exit %d, addr %q", code, d.addr)
		}
		return errs.String()
	})
	t.Cleanup(func() { d.stop() })
	lines := bufio.NewScanner(out)
	for lines.Scan() && !strings.HasPrefix(lines.Text(), "Ctrl-C") {
		if fields := strings.Fields(lines.Text()); len(fields) > 1 && strings.HasPrefix(fields[1], "127.0.0.1:") {
			d.addr = fields[1]
		}
	}
	if d.addr == "" {
		t.Fatal(d.stop())
	}
	return d
}

// TestDev starts real nodes, and stops them as Ctrl-C does.
func TestDev(t *testing.T) {
	long.Test(t)
	d := startDev(t, "--ephemeral", "--nodes", "3")
	c := cli{environ: []string{"STARLING_ADDR=" + d.addr}}
	c.mustRun(t, "set", "greeting", "hello")
	if got := c.mustRun(t, "get", "greeting", "-r", "all"); got != "hello" {
		t.Errorf("%q", got)
	}
	if got := c.mustRun(t, "status", "-o", "raw"); got != "n1\nn2\nn3\n" {
		t.Errorf("%q", got)
	}
	if stderr := d.stop(); stderr != "" {
		t.Errorf("stderr = %q", stderr)
	}
}

// TestDevWithArchive checks that "dev --archive" enables backups, and that a second run can reuse
// the archive and its key.
func TestDevWithArchive(t *testing.T) {
	long.Test(t)
	dir := filepath.Join(t.TempDir(), "backups")
	for range 2 {
		d := startDev(t, "--ephemeral", "--nodes", "1", "--archive", dir)
		c := cli{environ: []string{"STARLING_ADDR=" + d.addr}}
		if got := c.mustRun(t, "backup", "status"); !strings.HasPrefix(got,
			"archive  "+filepath.Join(dir, "objects")+"\n") {
			t.Error(got)
		}
		if stderr := d.stop(); stderr != "" {
			t.Errorf("stderr = %q", stderr)
		}
	}
}

// When a node leaves a dev cluster, the others keep running, and a later dev restarts without it.
func TestDevContinuesAfterNodeLeaves(t *testing.T) {
	long.Test(t)
	dir := filepath.Join(t.TempDir(), "dev")
	d := startDev(t, "--dir", dir, "--nodes", "4")
	c := cli{environ: []string{"STARLING_ADDR=" + d.addr}}
	c.mustRun(t, "set", "greeting", "hello")
	c.mustRun(t, "cluster", "leave", "n1")
	c.mustRun(t, "cluster", "apply")
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if _, err := os.Stat(filepath.Join(dir, "n1")); os.IsNotExist(err) {
			break
		}
		if time.Now().After(deadline) {
			t.Fatal("the directory of n1 was not removed")
		}
	}
	if got := c.mustRun(t, "get", "greeting"); got != "hello" {
		t.Errorf("%q", got)
	}
	if stderr := d.stop(); !strings.Contains(stderr, "Node n1 has left the cluster") {
		t.Errorf("stderr = %q", stderr)
	}
	d = startDev(t, "--dir", dir)
	c = cli{environ: []string{"STARLING_ADDR=" + d.addr}}
	if got := c.mustRun(t, "get", "greeting", "-r", "all"); got != "hello" {
		t.Errorf("after a restart: %q", got)
	}
	if got := c.mustRun(t, "status", "-o", "raw"); got != "n2\nn3\nn4\n" {
		t.Errorf("after a restart: %q", got)
	}
}

func TestDevRejectsNodeCountMismatch(t *testing.T) {
	dir := t.TempDir()
	for i := range 5 {
		if err := os.Mkdir(filepath.Join(dir, fmt.Sprint("n", i+1)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	r := cli{}.run(t, "dev", "--dir", dir, "--nodes", "3")
	if r.code != cmdenv.ExitUsage || !strings.Contains(r.stderr, "a cluster of 5 nodes") {
		t.Fatalf("exit %d: %s", r.code, r.stderr)
	}
	for _, args := range [][]string{
		{"dev", "--nodes", "0"}, {"dev", "--nodes", "10"}, {"dev", "--datacenters", "6"},
		{"dev", "--ephemeral", "--dir", dir},
	} {
		if r := (cli{}).run(t, args...); r.code != cmdenv.ExitUsage {
			t.Errorf("%v: exit %d: %s", args, r.code, r.stderr)
		}
	}
}

func TestServerRefusesBadSettings(t *testing.T) {
	c := cli{}
	for _, args := range [][]string{
		{"server", "--frobnicate"},
		{"server", "--partitions", "100"},
		{"server", "--config", filepath.Join(t.TempDir(), "absent.yaml")},
		{"server", "extra"},
		{"server", "--name", "a", "--dir", t.TempDir(), "--client-addr", ":0"}, // systemd must not restart it
	} {
		if r := c.run(t, args...); r.code != cmdenv.ExitUsage || r.stderr == "" {
			t.Errorf("%v: exit %d: %s", args, r.code, r.stderr)
		}
	}
	// With an invalid directory, the node fails to start and the process reports why.
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r := c.run(t, "server", "--name", "a", "--dir", filepath.Join(file, "data"),
		"--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0",
		"--http-addr", "127.0.0.1:0")
	if r.code != cmdenv.ExitFailed || !strings.Contains(r.stderr, "start node a") {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
}
