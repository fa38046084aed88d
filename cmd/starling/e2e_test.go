//go:build unix

package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/proctest"
)

// mainVariable makes the test binary act as the starling command, which saves building it.
const mainVariable = "RUN_STARLING_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(mainVariable) != "" {
		main()
	}
	m.Run()
}

// TestEndToEnd drives three server processes through the CLI.
func TestEndToEnd(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// Without periodic repair, only the mechanism under test can bring a replica up to date.
	c := cluster{t, proctest.New(t, proctest.Options{
		Nodes: 3, Binary: self, Env: []string{mainVariable + "=1"}, Args: []string{"--repair-interval", "0"},
	})}

	t.Log("quorums: with one of three replicas down, a majority works and all replicas do not")
	c.want(cmdenv.ExitOK, "", "set before one -w all")
	c.Kill9(2)
	c.want(cmdenv.ExitOK, "", "set during two --consistency quorum --strict")
	c.want(cmdenv.ExitOK, "two", "get during -r quorum --strict")
	c.want(cmdenv.ExitNoQuorum, "", "get before -r all --strict")

	t.Log("hinted handoff: the node receives the write that it missed")
	c.awaitHintsFor(2, true)
	c.restart(2)
	c.awaitHintsFor(2, false)
	c.want(cmdenv.ExitOK, "no differences", "verify")

	t.Log("repair: a replica gets back an item that it lost")
	c.Terminate(proctest.WaitTimeout, 1)
	c.loseItem(1, "before")
	c.restart(1)
	c.want(cmdenv.ExitCheckFailed, "before", "verify")
	c.want(cmdenv.ExitOK, "", "repair")
	c.want(cmdenv.ExitOK, "no differences", "verify")

	t.Log("restart: acknowledged writes and deletes survive a crash of all nodes")
	c.want(cmdenv.ExitOK, "", "delete before")
	c.Kill9(0, 1, 2)
	c.restart(0, 1, 2)
	c.want(cmdenv.ExitOK, "two", "get during -r all")
	c.want(cmdenv.ExitNotFound, "", "get before -r all")
}

type cluster struct {
	t *testing.T
	*proctest.Cluster
}

// want runs a command against the first node, checks its exit code and output, and returns the output.
func (c cluster) want(code int, text, command string) string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*proctest.WaitTimeout)
	defer cancel()
	args := append(strings.Fields(command), "--addr", c.Node(0).Client, "--timeout", proctest.WaitTimeout.String())
	cmd := exec.CommandContext(ctx, c.Binary, args...)
	cmd.Env = append(spawn.ServerEnviron(), mainVariable+"=1")
	out, err := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != code {
		c.t.Fatalf("starling %s: exit code %d (%v), want %d:\n%s", command, got, err, code, out)
	}
	if !strings.Contains(string(out), text) {
		c.t.Fatalf("starling %s: the output lacks %q:\n%s", command, text, out)
	}
	return string(out)
}

func (c cluster) restart(nodes ...int) {
	c.t.Helper()
	c.Restart(nodes...)
	c.WaitReady()
}

func (c cluster) awaitHintsFor(node int, exist bool) {
	c.t.Helper()
	var out string
	c.Within(proctest.WaitTimeout, "the hints to change", func() bool {
		out = c.want(cmdenv.ExitOK, "", "hints -o json")
		return strings.Contains(strings.ReplaceAll(out, " ", ""), `"target":"`+c.Node(node).Name+`"`) == exist
	}, func() string { return out })
}

// loseItem removes an item of the default bucket from the disk of a stopped node.
func (c cluster) loseItem(node int, key string) {
	c.t.Helper()
	view, err := c.Client().Ring(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	s, err := storage.Open(storage.Options{Dir: c.Node(node).Dir})
	if err != nil {
		c.t.Fatal(err)
	}
	bucket := view.Buckets[0].ID
	item := storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, []byte(key))), Partition: []byte(key)}
	if err := errors.Join(s.FaultInjector().InjectLoss(c.t.Context(), item, false), s.Close()); err != nil {
		c.t.Fatal(err)
	}
}
