//go:build unix

package compat

import (
	"bytes"
	"os/exec"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// commandResult is the exit code and output of a command.
type commandResult struct {
	code           int
	stdout, stderr string
}

// runCommand runs binary with args against the node at addr, and waits for it to exit.
func runCommand(t testing.TB, binary, addr string, args ...string) commandResult {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Env = append(spawn.ServerEnviron(), "STARLING_ADDR="+addr)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // the exit code reports any failure
	return commandResult{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}
