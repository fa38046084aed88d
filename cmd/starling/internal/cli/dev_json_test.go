package cli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

const devForPrograms = "dev --ephemeral --nodes 1 --random-ports --exit-with-stdin --output json"

// A program that starts dev reads one line, can write at once, and stops the cluster by closing stdin.
func TestDevForPrograms(t *testing.T) {
	stdin, input := io.Pipe()
	output, stdout := io.Pipe()
	var stderr bytes.Buffer
	code, done := 0, make(chan struct{})
	go func() {
		defer close(done)
		code = run(t.Context(), strings.Fields(devForPrograms), cmdenv.Streams{In: stdin, Out: stdout, Err: &stderr})
		_ = stdout.Close() // never fails
	}()
	stop := func() {
		_ = input.Close() // never fails
		<-done
	}
	defer stop()

	lines := bufio.NewReader(output)
	line, _ := lines.ReadBytes('\n') // an incomplete line fails below
	var ready struct {
		Nodes []map[string]string
		Dir   string
	}
	if err := json.Unmarshal(line, &ready); err != nil || len(ready.Nodes) != 1 {
		stop()
		t.Fatalf("got %q (%v), want one node; stderr: %s", line, err, &stderr)
	}
	addr := ready.Nodes[0]["client_addr"]
	if addr == cmdenv.DefaultAddr {
		t.Fatalf("the node listens on the default address %s", addr)
	}
	if _, err := io.WriteString(input, "input does not stop the cluster\n"); err != nil {
		t.Fatal(err)
	}
	cli{environ: []string{"STARLING_ADDR=" + addr}}.mustRun(t, "set", "greeting", "hello")
	if _, err := os.Stat(ready.Dir); err != nil {
		t.Errorf("the data directory: %v", err)
	}

	_ = input.Close() // never fails
	if rest, _ := io.ReadAll(lines); len(rest) > 0 {
		t.Errorf("more output follows the line: %q", rest)
	}
	stop()
	if code != cmdenv.ExitOK {
		t.Errorf("exit code %d: %s", code, &stderr)
	}
	if _, err := os.Stat(ready.Dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the data directory %s remains: %v", ready.Dir, err)
	}
}

// The parent can die while the cluster starts.
func TestDevWithClosedStdin(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	r := cli{}.run(t, strings.Fields(devForPrograms)...)
	if r.code == cmdenv.ExitUsage || r.out != "" {
		t.Errorf("got %+v, want an interrupted startup", r)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("the temporary directory contains %v (%v)", left, err)
	}
}

func TestDevRandomPortsRequireOneNode(t *testing.T) {
	r := cli{}.run(t, "dev", "--ephemeral", "--random-ports")
	if r.code != cmdenv.ExitUsage || !strings.Contains(r.stderr, "requires --nodes 1") {
		t.Errorf("got %+v, want a usage error", r)
	}
}
