//go:build unix

package clients

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/proctest"
)

const exitPermission = 4

// command is a starling command that blocks until the test reads its output or closes its input.
type command struct {
	*testing.T
	process  *spawn.Process
	exitCode int // valid once the process has exited
	input    io.WriteCloser
	output   *bufio.Reader
}

func (r *renewal) startCommand(c credential, args ...string) *command {
	binary, err := proctest.Binary()
	must(r.T, err)
	output, childOutput, err := os.Pipe()
	must(r.T, err)
	must(r.T, output.SetReadDeadline(time.Now().Add(renewalTimeout)))
	flags := []string{"--addr", r.Node(0).Client, "--cert-dir", c.dir, "--timeout", renewalTimeout.String()}
	if c.kind == "token" {
		flags = append(flags, "--token-file", c.path("token"))
	}
	cmd := &command{T: r.T, output: bufio.NewReader(output)}
	cmd.process = &spawn.Process{
		Name: fmt.Sprint(args, " with a ", c.kind), Binary: binary, Args: append(flags, args...),
		Env: spawn.ServerEnviron(), LogFile: filepath.Join(r.TempDir(), "log"), OwnProcessGroup: true,
		BeforeStart: func(child *exec.Cmd) (err error) {
			child.Stdout = childOutput
			cmd.input, err = child.StdinPipe()
			return err
		},
		OnUnexpectedExit: func(how *os.ProcessState) { cmd.exitCode = how.ExitCode() },
	}
	must(r.T, cmd.process.Start())
	must(r.T, childOutput.Close())
	r.Cleanup(func() {
		cmd.process.Kill()
		must(r.T, output.Close())
	})
	return cmd
}

// await reads up to a line that contains text.
func (c *command) await(text string) {
	for {
		line, err := c.output.ReadString('\n')
		if err != nil {
			c.Fatalf("%s did not print %q: %v\n%s", c.process.Name, text, err, c.process.ReadLog())
		}
		if strings.Contains(line, text) {
			return
		}
	}
}

// wantExit closes the command's input, and returns its remaining output.
func (c *command) wantExit(code int) []byte {
	_ = c.input.Close() // fails if the command has exited
	output, err := io.ReadAll(c.output)
	if err != nil {
		c.Fatalf("%s did not exit: %v\n%s", c.process.Name, err, c.process.ReadLog())
	}
	if <-c.process.Exited(); c.exitCode != code {
		c.Errorf("%s exited with %d, want %d\n%s", c.process.Name, c.exitCode, code, c.process.ReadLog())
	}
	return output
}

// longCommands has each kind of long command. The credential of lapsedFeed is not replaced.
type longCommands struct {
	renewal                                                       *renewal
	credential                                                    credential
	importer, history, waiter, holder, exporter, feed, lapsedFeed *command
}

func (r *renewal) startCommands(replaced, kept credential) *longCommands {
	ttl := "--ttl=" + heldLeaseTTL.String()
	c := &longCommands{
		renewal: r, credential: replaced,
		importer:   r.startCommand(replaced, "import", "default", "-", "--partition-key", "id"),
		history:    r.startCommand(replaced, "history", "p", "--sort", "early", "--bucket", smallBucket),
		waiter:     r.startCommand(replaced, "lease", "acquire", blockedLease, "--wait", "1h"),
		holder:     r.startCommand(replaced, "lease", "run", replaced.kind, ttl, "--", "sh", "-c", "echo held; cat"),
		exporter:   r.startCommand(replaced, "export", largeBucket, "-o", "json"),
		feed:       r.startCommand(replaced, "watch", smallBucket, "--from", "beginning"),
		lapsedFeed: r.startCommand(kept, "watch", smallBucket, "--from", "beginning"),
	}
	c.holder.await("held")
	c.feed.await("early")
	c.lapsedFeed.await("early")
	_, err := c.exporter.output.Peek(1)
	must(r.T, err)
	return c
}

func (c *longCommands) wantSuccess(expiry time.Time) {
	r := c.renewal
	c.feed.await("late")
	c.history.await("early")
	c.history.wantExit(0)
	if got := bytes.Count(c.exporter.wantExit(0), []byte(`"partition_key"`)); got != numLargeValues {
		r.Errorf("%s: got %d items, want %d", c.exporter.process.Name, got, numLargeValues)
	}
	_, err := fmt.Fprintf(c.importer.input, "{\"id\": %q}\n", c.credential.kind)
	must(r.T, err)
	c.importer.wantExit(0)
	r.wantRenewal(c.credential.kind, expiry)
	c.holder.wantExit(0)
	if !c.waiter.process.Running() {
		r.Errorf("%s ended:\n%s", c.waiter.process.Name, c.waiter.process.ReadLog())
	}
}
