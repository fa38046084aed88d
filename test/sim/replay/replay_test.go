package replay_test

import (
	"context"
	cryptorand "crypto/rand"
	"crypto/sha256"
	"flag"
	"fmt"
	"hash/maphash"
	"iter"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/replay"
)

var (
	fixtureFlag = flag.String("fixture", "", "the behavior of TestFixture; the other tests set it")
	noiseFlag   = flag.Uint64("noise", 0, "the seed of the allocations and trace lines that must not affect a run")
)

// Only the fixture replays, so that the other tests can observe it from the ordinary runtime.
func TestMain(m *testing.M) {
	if flag.Parse(); *fixtureFlag == "" {
		os.Exit(m.Run())
	}
	os.Exit(replay.Main(m, nil))
}

func TestFixture(t *testing.T) {
	switch *fixtureFlag {
	case "events":
		bubble.Test(t, func(t *testing.T) { t.Logf("digest %x", sha256.Sum256(recordEvents())) })
	case "failure":
		bubble.Test(t, func(t *testing.T) { t.Fatal("wrong value", rand.Uint64()) })
	case "rare failure":
		bubble.Test(t, func(t *testing.T) {
			if rand.IntN(5) == 0 {
				t.Error("unlucky")
			}
		})
	case "panic":
		bubble.Test(t, func(*testing.T) { panic("broken") })
	case "two bubbles":
		bubble.Test(t, func(*testing.T) {})
		bubble.Test(t, func(*testing.T) {})
	case "calls":
		double := func(_ *testing.T, n int) int { return 2 * n }
		t.Log("results", replay.Call(t, 1, double), replay.Call(t, 21, double))
	}
}

var (
	initialSeed = maphash.MakeSeed()
	garbage     [][]byte
)

// recordEvents returns a log that depends on every source of variation that the runtime patch removes.
func recordEvents() (log []byte) {
	var mu sync.Mutex
	record := func(event ...any) {
		mu.Lock()
		defer mu.Unlock()
		log = fmt.Appendln(log, event...)
	}
	noise := rand.New(rand.NewPCG(*noiseFlag, 0))
	pool := sync.Pool{New: func() any { record("pool is empty"); return new(int) }}
	pool.Put(new(int))
	ctx, cancel := context.WithCancel(context.Background())
	byAddress := map[*int]int{}
	var workers sync.WaitGroup
	for i := range 1000 {
		context.AfterFunc(ctx, func() { record("canceled", i) })
		byAddress[new(i)] = i
		garbage = append(garbage, make([]byte, 1+noise.IntN(8))) // shares a block with the keys
	}
	for i := range 20 {
		workers.Go(func() {
			next, stop := iter.Pull(func(yield func(int) bool) {
				for time.Sleep(time.Millisecond); yield(rand.Int()); {
					runtime.Gosched()
				}
			})
			defer stop()
			for range 50 {
				mu.Lock()
				garbage = append(garbage[max(0, len(garbage)-50):], make([]byte, noise.IntN(1<<18)))
				for range noise.IntN(3) {
					_ = fmt.Sprint(map[string]int{"a": 1, "b": 2})
					garbage = append(garbage, make([]byte, 96)) // near the size of a channel
				}
				mu.Unlock()
				select {
				case <-time.After(time.Second):
					record(i, "first timer")
				case <-time.After(time.Second):
					record(i, "second timer")
				}
				n, _ := next()
				record(i, n, cryptorand.Text(), maphash.String(initialSeed, "key"))
			}
		})
	}
	workers.Wait()
	pool.Get()
	large := map[int]bool{} // needs several tables
	for i := range 50_000 {
		large[i] = true
	}
	for i := range large {
		record(i)
	}
	for _, i := range byAddress {
		record(i)
	}
	cancel()
	time.Sleep(time.Second)
	return log
}

// runFixture runs TestFixture in a new process, which builds it with the runtime patch.
func runFixture(t *testing.T, env []string, fixture string, args ...string) (output string, passed bool) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, "-test.run", "^TestFixture$", "-test.v", "-fixture", fixture)
	cmd.Args, cmd.Env = append(cmd.Args, args...), append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if _, why, found := strings.Cut(string(out), "These tests cannot replay"); found && !slices.Contains(env, otherRelease) {
		t.Skipf("cannot replay%s", why)
	}
	return string(out), err == nil
}

func find(t *testing.T, pattern, output string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(output)
	if match == nil {
		t.Fatalf("the output lacks %q:\n%s", pattern, output)
	}
	return match[len(match)-1]
}

func TestOnlyTheScheduleDecidesARun(t *testing.T) {
	long.Test(t)
	digest := func(gcPercent string, args ...string) string {
		output, _ := runFixture(t, []string{"GOGC=" + gcPercent}, "events", args...)
		return find(t, `digest (\w+)`, output)
	}
	want := digest("off")
	if got := digest("10", "-noise=1"); got != want {
		t.Error("other allocations and more garbage collections changed the run")
	}
	if got := digest("off", "-schedule=2"); got == want {
		t.Error("another schedule gave the same run")
	}
}

func TestFailurePrintsCommandThatRepeatsIt(t *testing.T) {
	long.Test(t)
	output, passed := runFixture(t, nil, "failure", "-schedule=7")
	cmd := exec.CommandContext(t.Context(), "sh", "-c", find(t, `to repeat the failure: (.*)`, output))
	cmd.Dir = "../../.."
	again, err := cmd.CombinedOutput()
	if passed || err == nil {
		t.Fatalf("a failing test passed:\n%s\n%s", output, again)
	}
	if got, want := find(t, `wrong value \d+`, string(again)), find(t, `wrong value \d+`, output); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestResultsReachTheParent(t *testing.T) {
	long.Test(t)
	for _, tc := range []struct {
		fixture, flag, want string
		passes              bool
	}{
		{"calls", "-replay", "results 2 42", true},
		{"panic", "-replay", `(?s)panic: broken.*ended without a result.*to repeat`, false},
		{"two bubbles", "-replay", "starts a second bubble", false},
		{"rare failure", "-schedules=200", `(?s)unlucky.*to repeat.* -schedule=\d+\n`, false},
		{"failure", "-replay=false", "ran on the ordinary runtime", false},
		{"calls", "-replay=false -schedule=2", "cannot be combined", false},
	} {
		output, passed := runFixture(t, nil, tc.fixture, strings.Fields(tc.flag)...)
		if find(t, tc.want, output); passed != tc.passes {
			t.Errorf("%s passed: %t, want %t:\n%s", tc.fixture, passed, tc.passes, output)
		}
	}
}

const otherRelease = "RELEASE=go1.99.0"

func TestOtherReleaseRunsWithoutReplay(t *testing.T) {
	long.Test(t)
	realGo, err := exec.LookPath("go")
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	script := fmt.Sprintf(`#!/bin/sh
[ "$1" = env ] || exec %[1]q "$@"
%[1]q "$@" | sed "/GOVERSION/s/go1[^\"]*/$RELEASE/"
`, realGo)
	if err := os.WriteFile(filepath.Join(bin, "go"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	env := []string{otherRelease, "PATH=" + bin + ":" + os.Getenv("PATH")}
	for _, required := range []string{"-replay", "-schedule=2"} {
		output, passed := runFixture(t, env, "events", required)
		if find(t, `cannot replay.*not for go1.99.0`, output); passed {
			t.Errorf("the test ignored %s:\n%s", required, output)
		}
	}
	output, passed := runFixture(t, env, "events")
	if find(t, `(?s)cannot replay.*not for go1.99.0.*digest`, output); !passed {
		t.Errorf("the test failed:\n%s", output)
	}
}
