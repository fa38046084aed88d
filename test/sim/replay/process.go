package replay

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/test/long"
)

const (
	// scheduleVariable turns the runtime patch on.
	scheduleVariable = "STARLING_REPLAY_SCHEDULE"
	// callVariable names the file with a child process's call, which the child replaces with the result.
	callVariable = "STARLING_REPLAY_CALL"
)

func isChild() bool { return os.Getenv(callVariable) != "" }

// call is the message between a test and its child process.
type call[In, Out any] struct {
	// Name identifies the function that the child must reach first.
	Name string
	Test string // the name of the parent's test
	In   In
	// The child sets these fields.
	Out                   Out
	Done, Failed, Skipped bool
}

// isolated holds the tests that have called Isolate.
var isolated sync.Map

// Isolate calls f, which runs bubbles one after the other. If the tests replay, f runs in a child process,
// and its effects on variables are lost. A test may call Isolate or bubble.Test only once, and then not in
// its subtests. As in synctest.Test, a failure ends the test.
func Isolate(t *testing.T, f func()) {
	t.Helper()
	if servedTest == "" && Enabled() {
		if _, again := isolated.LoadOrStore(t, true); again {
			t.Fatal("the test starts a second bubble; use a subtest for each, replay.Isolate or replay.Call")
		}
	}
	run(t, t.Name(), struct{}{}, func(*testing.T, struct{}) struct{} { f(); return struct{}{} })
}

// Call returns f(t, in). If the tests replay, a child process runs test t again up to its first Call, which
// must be one of the same function, and passes it the given input. The input and output travel as JSON.
func Call[In, Out any](t *testing.T, in In, f func(*testing.T, In) Out) Out {
	t.Helper()
	return run(t, runtime.FuncForPC(reflect.ValueOf(f).Pointer()).Name(), in, f)
}

// servedTest is set in a child process once it has reached its call.
var servedTest string

// TestName returns the name of the test on whose behalf a bubble runs. That is t, unless a child process has
// reached its Call in an ancestor of that test.
func TestName(t *testing.T) string { return cmp.Or(servedTest, t.Name()) }

func run[In, Out any](t *testing.T, name string, in In, f func(*testing.T, In) Out) Out {
	t.Helper()
	if !Enabled() || servedTest != "" {
		return f(t, in)
	}
	if isChild() {
		serve(t, name, f)
	}
	path := filepath.Join(t.TempDir(), "call")
	c := call[In, Out]{Name: name, Test: t.Name(), In: in}
	must(t, save(path, c))
	log, exit := runChild(t, path)
	_, _ = t.Output().Write(log) // never fails
	c = call[In, Out]{}
	must(t, load(path, &c))
	switch {
	case !c.Done:
		t.Fatalf("the child process ended without a result (%v)%s", exit, howToRepeat(t))
	case c.Failed:
		t.Fatalf("the test failed with schedule %d%s", *scheduleFlag, howToRepeat(t))
	case c.Skipped:
		t.SkipNow()
	}
	return c.Out
}

func howToRepeat(t *testing.T) string {
	if !usesMain {
		return ""
	}
	return "; to repeat the failure: " + Command(t)
}

// serve makes the call that the parent process has asked for, and exits.
func serve[In, Out any](t *testing.T, name string, f func(*testing.T, In) Out) {
	path := os.Getenv(callVariable)
	var c call[In, Out]
	if err := load(path, &c); err != nil || c.Name != name {
		t.Fatalf("the child process reached %s before %s (%v)", name, c.Name, err)
	}
	servedTest = c.Test
	defer func() { // also after t.FailNow
		if r := recover(); r != nil {
			panic(r)
		}
		c.Done, c.Failed, c.Skipped = true, t.Failed(), t.Skipped()
		must(t, save(path, c))
		os.Exit(0)
	}()
	c.Out = f(t, c.In)
}

// progressLine matches the lines with which -test.v announces a test.
var progressLine = regexp.MustCompile(`(?m)^=== (RUN|PAUSE|CONT|NAME) .*\n`)

// runChild returns the log of the child's test. Panics and hangs appear on the standard error.
func runChild(t *testing.T, callPath string) (log []byte, exit error) {
	self, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), self, "-test.v", "-test.run", pattern(t), fmt.Sprint("-test.short=", !long.Enabled()))
	if deadline, ok := t.Deadline(); ok { // the child must not outlive a parent that times out
		cmd.Args = append(cmd.Args, "-test.timeout", max(time.Until(deadline), time.Second).String())
	}
	cmd.Args = append(cmd.Args, ownFlags()...)
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "TZ=UTC", callVariable+"="+callPath,
		fmt.Sprint(scheduleVariable, "=", *scheduleFlag))
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	exit = cmd.Run()
	return progressLine.ReplaceAll(out.Bytes(), nil), exit
}

// Command returns the shell command that runs test t again, in the root of the module, with the same
// flags and schedule. It repeats the run exactly if Enabled is true.
func Command(t *testing.T) string {
	words := []string{"go", "test", packageDir(), "-run", pattern(t)}
	if !long.Enabled() {
		words = append(words, "-short")
	}
	words = append(append(words, "-args"), ownFlags()...)
	if Enabled() {
		words = append(words, fmt.Sprint("-schedule=", *scheduleFlag))
	}
	for i, word := range words {
		words[i] = shellquote.Word(word)
	}
	return strings.Join(words, " ")
}

// pattern returns the argument for -run that selects only t.
func pattern(t *testing.T) string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
}

// ownFlags returns the flags of this process, except for those of package testing and the schedule.
func ownFlags() (args []string) {
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") && !strings.HasPrefix(f.Name, "schedule") {
			args = append(args, fmt.Sprintf("-%s=%v", f.Name, f.Value))
		}
	})
	return args
}

func save(path string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return os.WriteFile(path, b, 0o600)
}

func load(path string, v any) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
