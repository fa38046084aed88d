//go:build unix

package clients

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/proctest"
)

const (
	root   = "../.."
	python = "/usr/bin/python3" // the interpreter that sees Debian's packages
)

// driverCommands has the command that starts each library's driver.
var driverCommands = map[string][]string{
	"python":     {python, "clients/python/tests/driver.py", "blocking"},
	"asyncio":    {python, "clients/python/tests/driver.py", "asyncio"},
	"javascript": {"node", "clients/javascript/test/driver.js"},
}

// goLibrary names the driver of the Go client, which runs only the tests of attempts, pairs and credentials.
const goLibrary = "go"

// fields is a JSON object.
type fields = map[string]any

// key holds a partition key and a sort key.
type key [2][]byte

func newKey(partition, sort string) key { return key{[]byte(partition), []byte(sort)} }

type item struct {
	Key              key
	Values           [][]byte
	Context, Version string
	Stale            bool
}

// texts returns the item's values in sorted order.
func (it item) texts() (values []string) {
	for _, value := range it.Values {
		values = append(values, string(value))
	}
	slices.Sort(values)
	return values
}

type event struct {
	Type, Token, Checkpoint string
	Item                    item
}

type libraryError struct{ Type, Reason, Outcome, Message string }

// message is a line of a driver's output.
type message struct {
	ID     int
	Result json.RawMessage
	Error  *libraryError
	Event  *event
}

// outcome returns the outcome of a write, or false if its error states none.
func (m message) outcome() (history.Outcome, bool) {
	switch {
	case m.Error == nil:
		return history.Done, true
	case m.Error.Outcome == "rejected":
		return history.Refused, true
	}
	return history.Unknown, m.Error.Outcome == "unknown"
}

// driver is a process that calls a library. Its methods are safe for concurrent use.
type driver struct {
	library string
	sources string // the tree that has the library and the driver
	// release is the release of that tree, or zero for the current one.
	release release.Release
	process *spawn.Process
	input   io.Writer // a file, whose writes do not interleave

	mu    sync.Mutex
	calls []*call // by ID
}

// call is a request to a driver.
type call struct {
	driver *driver
	id     int
	done   chan struct{}
	reply  message // set before done is closed
	events []event // guarded by driver.mu
}

// eachLibrary runs a subtest for every library. They mostly wait, so all run at once.
func eachLibrary(t *testing.T, test func(*testing.T, *driver)) { eachLibraryIn(t, root, test) }

// eachLibraryIn is like eachLibrary for the libraries in another source tree.
func eachLibraryIn(t *testing.T, sources string, test func(*testing.T, *driver)) {
	eachDriver(t, sources, slices.Collect(maps.Keys(driverCommands)), test)
}

// allClients returns the names of the libraries and of the Go client.
func allClients() []string { return append(slices.Collect(maps.Keys(driverCommands)), goLibrary) }

func eachDriver(t *testing.T, sources string, libraries []string, test func(*testing.T, *driver)) {
	var running sync.WaitGroup
	for _, library := range libraries {
		running.Go(func() {
			t.Run(library, func(t *testing.T) { test(t, startDriver(t, sources, library)) })
		})
	}
	running.Wait()
}

func startDriver(t *testing.T, sources, library string, env ...string) *driver {
	output, childOutput, err := os.Pipe()
	must(t, err)
	command := driverCommands[library]
	if library == goLibrary {
		self, err := os.Executable()
		must(t, err)
		command = []string{self, goDriverArgument}
	}
	d := &driver{library: library, sources: sources}
	d.process = &spawn.Process{
		Name: library, Binary: command[0], Args: command[1:], LogFile: filepath.Join(t.TempDir(), "log"),
		Env: slices.Concat(spawn.ServerEnviron(), env, []string{"PYTHONPATH=clients/python/src"}),
		BeforeStart: func(cmd *exec.Cmd) (err error) {
			cmd.Dir, cmd.Stdout = sources, childOutput
			d.input, err = cmd.StdinPipe()
			return err
		},
	}
	must(t, d.process.Start())
	must(t, childOutput.Close())
	var reading sync.WaitGroup
	reading.Go(func() {
		if err := d.receive(output); err != io.EOF && err != io.ErrUnexpectedEOF {
			t.Errorf("invalid output of the %s driver: %v", library, err)
			d.process.Kill()
		}
	})
	t.Cleanup(func() {
		d.process.Kill()
		reading.Wait()
		must(t, output.Close())
		if log := d.process.ReadLog(); log != "" {
			t.Logf("the %s driver printed:\n%s", library, log)
		}
	})
	return d
}

func (d *driver) receive(output io.Reader) error {
	for decoder := json.NewDecoder(output); ; {
		var m message
		if err := decoder.Decode(&m); err != nil {
			return err
		}
		d.mu.Lock()
		if c := d.calls[m.ID]; m.Event != nil {
			c.events = append(c.events, *m.Event)
		} else {
			c.reply = m
			close(c.done)
		}
		d.mu.Unlock()
	}
}

func (d *driver) start(request fields) *call {
	d.mu.Lock()
	c := &call{driver: d, id: len(d.calls), done: make(chan struct{})}
	d.calls = append(d.calls, c)
	d.mu.Unlock()
	request["id"] = c.id
	_ = json.NewEncoder(d.input).Encode(request) // wait reports that the driver has exited
	return c
}

// wait returns the reply. If the driver fails, the reply has an error without a reason or an outcome.
func (c *call) wait() message {
	select {
	case <-c.done:
		return c.reply
	case <-c.driver.process.Exited():
		return message{Error: &libraryError{Message: "the driver exited; .ci/run clients installs its dependencies"}}
	case <-time.After(2 * proctest.WaitTimeout):
		return message{Error: &libraryError{Message: "the call outlasted its deadline"}}
	}
}

func (c *call) eventsSoFar() []event {
	c.driver.mu.Lock()
	defer c.driver.mu.Unlock()
	return slices.Clone(c.events)
}

// await returns the first event of a type. For a change, sortKey selects the item.
func (c *call) await(t *testing.T, eventType, sortKey string) (found event) {
	t.Helper()
	eventually(t, func() error {
		ended := c.ended()
		for _, found = range c.eventsSoFar() {
			if found.Type == eventType && string(found.Item.Key[1]) == sortKey {
				return nil
			}
		}
		if ended {
			t.Fatalf("the call ended before the event %s %s: %+v", eventType, sortKey, c.reply.Error)
		}
		return fmt.Errorf("no event %s %s", eventType, sortKey)
	})
	return found
}

func (c *call) ended() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}
