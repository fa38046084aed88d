// Package replay makes the tests that run in a testing/synctest bubble repeat exactly. The build, the
// test's inputs and a schedule number decide the whole run: the order of goroutines, timers and map
// entries, the choices of select statements, and all random numbers.
//
// Main builds the tests again with a patched Go runtime, and runs that binary instead. In it, each call of
// bubble.Test runs in a process of its own, so that no other test can affect it. A bubble's results
// therefore reach the rest of its test only through Call.
//
// A replayed goroutine is never interrupted by another one, so data races and faults that need preemption
// show only on the ordinary runtime.
//
// If two runs differ, the test depends on the real world or on an address. Set STARLING_REPLAY_SWITCHES=1
// to print a line for each goroutine that blocks, and look for the first line that differs.
package replay

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/overlay"
	"github.com/starling-db/starling/test/sim/replay/patched"
)

var (
	replayFlag = flag.Bool("replay", true,
		"run each simulation in a process of its own, with a seeded Go runtime; off by default in a quick run, and with -race, -cover or a profile")
	scheduleFlag  = flag.Uint64("schedule", 1, "the seed of the Go runtime")
	schedulesFlag = flag.Uint64("schedules", 1, "repeat the tests with this many consecutive schedules, until they fail")
)

// Package patched sets these variables in the binaries that it makes.
var (
	isRebuilt bool
	// unavailable is the reason why this binary lacks the runtime patch, or empty if it has the patch.
	unavailable = "the test binary has the ordinary runtime"
)

// usesMain is false in the binary of a package whose tests replay only because of a planted bug.
var usesMain bool

// Enabled reports whether this process replays its tests.
func Enabled() bool { return unavailable == "" && *replayFlag }

// Main runs the tests of a package, and returns the exit code. Call it from TestMain, after flag.Parse. If
// edit is not nil, the tests run in a build with the files that it returns, whether or not they replay.
func Main(m *testing.M, edit func(moduleRoot string) (overlay.Files, error)) int {
	usesMain = true
	if err := resolveFlags(edit != nil); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	if !isRebuilt && flagValue("test.list") == "" && (*replayFlag || edit != nil) {
		code, err := runRebuilt(edit)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return code
	}
	if *replayFlag && !Enabled() {
		if (isSet("replay") || isSet("schedule") || isSet("schedules")) && flagValue("test.list") == "" {
			fmt.Fprintf(os.Stderr, "These tests cannot replay, although their flags require it: %s\n", unavailable)
			return 1
		}
		fmt.Printf("These tests cannot replay, and run on the ordinary runtime: %s\n", unavailable)
	}
	return runSchedules(m)
}

// runSchedules runs the tests once for each schedule, until they fail.
func runSchedules(m *testing.M) int {
	start, last := time.Now(), *scheduleFlag+*schedulesFlag-1
	timeout := flag.Lookup("test.timeout").Value.(flag.Getter).Get().(time.Duration) // each m.Run restarts it
	for {
		code := m.Run()
		switch {
		case code != 0 && !*replayFlag:
			fmt.Println("The tests ran on the ordinary runtime. To look for a schedule that repeats a failure, run:")
			fmt.Printf("  go test %s -run TEST -args -schedules 100\n", packageDir())
		case code != 0 && Enabled() && !isChild():
			fmt.Printf("The tests failed with -schedule=%d.\n", *scheduleFlag)
		}
		if code != 0 || *scheduleFlag == last || isChild() {
			return code
		}
		if *scheduleFlag++; timeout > 0 && time.Since(start) > timeout {
			fmt.Printf("The timeout has passed; continue with -schedule=%d.\n", *scheduleFlag)
			return 1
		}
	}
}

// resolveFlags chooses the default of -replay, and rejects flags that cannot take effect.
func resolveFlags(hasEdits bool) error {
	// A rebuilt binary lacks this one's instrumentation, and a profile would omit the child processes.
	isInstrumented := testing.CoverMode() != "" || slices.Contains(buildInfo().Settings, debug.BuildSetting{Key: "-race", Value: "true"}) ||
		slices.ContainsFunc([]string{"cpuprofile", "memprofile", "blockprofile", "mutexprofile", "trace"},
			func(name string) bool { return flagValue("test."+name) != "" })
	needsReplay := isSet("schedule") || isSet("schedules")
	if !isSet("replay") && !isRebuilt {
		// The quick tests do the same work either way, but must not wait for a second build.
		*replayFlag = needsReplay || !isInstrumented && long.Enabled()
	}
	switch {
	case *schedulesFlag == 0:
		return errors.New("-schedules must be positive")
	case isInstrumented && (*replayFlag || hasEdits):
		return errors.New("replays and planted bugs cannot be combined with -race, -cover or a profile")
	case needsReplay && !*replayFlag:
		return errors.New("-schedule and -schedules cannot be combined with -replay=false")
	}
	return nil
}

// runRebuilt builds the tests again, and runs them with the arguments of this process.
func runRebuilt(edit func(moduleRoot string) (overlay.Files, error)) (code int, err error) {
	tools, err := overlay.FindToolchain()
	if err != nil {
		return 0, fmt.Errorf("%w; to run the tests without building them again, add -replay=false", err)
	}
	var edits overlay.Files
	if edit != nil {
		if edits, err = edit(tools.ModuleRoot()); err != nil {
			return 0, err
		}
	}
	dir, err := os.MkdirTemp("", "starling-replay-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	// A signal ends the rebuilt tests, and this process then cleans up.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT)
	defer stop()
	var b patched.Binary
	args := os.Args[1:]
	if *replayFlag {
		b, err = patched.Build(tools, testedPackage(), dir, edits)
	} else {
		b, err = patched.BuildOrdinary(tools, testedPackage(), dir, edits, errors.New("-replay is off"))
		args = append([]string{"-replay=false"}, args...)
	}
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, b.Path, args...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return exit.ExitCode(), nil
	}
	return 0, err
}

func flagValue(name string) string { return flag.Lookup(name).Value.String() }

func isSet(name string) (found bool) {
	flag.Visit(func(f *flag.Flag) { found = found || f.Name == name })
	return found
}

func buildInfo() *debug.BuildInfo {
	info, _ := debug.ReadBuildInfo() // every test binary has it
	return info
}

func testedPackage() string { return strings.TrimSuffix(buildInfo().Path, ".test") }

// packageDir returns the tested package as go test names it in the root of the module.
func packageDir() string { return "." + strings.TrimPrefix(testedPackage(), overlay.Module) }
