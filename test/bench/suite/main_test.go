//go:build unix

package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	// The goroutine that spawns child processes runs until the test binary exits.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/starling-db/starling/internal/tools/spawn.startLoop"))
}

func TestUsageErrors(t *testing.T) {
	for _, args := range [][]string{
		nil,
		{"--frobnicate"},
		{"--starling", "s"},
		{"--starling", "s", "--floor", "f", "--nodes", "0"},
		{"--starling", "s", "--floor", "f", "--runs", "0"},
		{"--starling", "s", "--floor", "f", "--duration", "1ms"},
		{"--starling", "s", "--floor", "f", "--workloads", "a,e"},
		{"--starling", "s", "--floor", "f", "--only", "starling,abacus"},
		{"--starling", "s", "--floor", "f", "--only", "release"},
		{"--starling", "s", "--floor", "f", "--only", "pebble"},
		{"--starling", "s", "--floor", "f", "--release-setting", "--pprof=on"},
		{"--starling", "s", "--floor", "f", "--rows", "10"},
		{"--starling", "s", "--floor", "f", "--conflict", "abacus"},
		{"--starling", "s", "--floor", "f", "--rate", "-1"},
		{"--starling", "s", "--floor", "f", "--rate", "200", "--only", "starling,floor"},
		{"--starling", "s", "--floor", "f", "--conflict", "siblings", "--only", "floor"},
		{"--starling", "s", "--floor", "f", "--production", "--only", "floor"},
		{"--starling", "s", "--floor", "f", "--production", "--profile", "p"},
		{"--starling", "s", "--suite", "size", "--production"},
		{"--starling", "s", "--suite", "bulk", "--production", "--only", "pebble"},
		{"--starling", "s", "--suite", "abacus"},
		{"--starling", "s", "--suite", "api", "--after", "join"},
		{"--starling", "s", "--suite", "api", "--duration", "100ms"},
		{"--starling", "s", "--suite", "features", "--duration", "1ms"},
		{"--starling", "s", "--suite", "features", "--warmup", "1s"},
		{"--starling", "s", "--suite", "features", "--rate", "100"},
		{"--starling", "s", "--suite", "features", "--measure", "get"},
		{"--starling", "s", "--suite", "features", "--clients", "0"},
		{"--starling", "s", "--suite", "features", "--only", "("},
		{"--starling", "s", "--suite", "features", "--only", "get,abacus"},
		{"--starling", "s", "--suite", "features", "--only", "change-feed"},
		{"--starling", "s", "--suite", "features", "--after", "flood"},
		{"--starling", "s", "--suite", "features", "--after", "join,join"},
		{"--starling", "s", "--suite", "features", "--after", "join", "--nodes", "2"},
		{"--starling", "s", "--suite", "features", "--after", "join", "--only", "PutItem"},
		{"--starling", "s", "--suite", "bulk", "--duration", "5s"},
		{"--starling", "s", "--suite", "bulk", "--measure", "scan"},
		{"--starling", "s", "--suite", "bulk", "--measure", "get,get"},
		{"--starling", "s", "--suite", "bulk", "--small-rows", "0"},
		{"--starling", "s", "--suite", "bulk", "--only", "pebble", "--measure", "import"},
		{"--starling", "s", "--suite", "bulk", "--only", "pebble", "--profile", "p"},
		{"--starling", "s", "--suite", "size", "--release", "r", "--only", "starling"},
		{"--starling", "s", "--suite", "size", "--items", "10"},
		{"--starling", "s", "--suite", "size", "--overwrites", "-1"},
		{"--starling", "s", "--suite", "size", "--cache-mib", "0"},
		{"--starling", "s", "--suite", "size", "--join-time", "9s"},
		{"--starling", "s", "--suite", "size", "--measure", "all", "--nodes", "2"},
		{"--starling", "s", "--suite", "size", "--measure", "rebuild", "--only", "pebble"},
	} {
		cmd := rootCommand()
		cmd.SetArgs(append([]string{}, args...)) // given nil, cobra would use os.Args
		cmd.SetOut(io.Discard)
		if err := cmd.ExecuteContext(t.Context()); exitCode(err) != exitUsage {
			t.Errorf("%v: %v", args, err)
		}
	}
}

func TestExitCodes(t *testing.T) {
	for want, err := range map[int]error{
		0: nil, exitTargetMissed: fmt.Errorf("so: %w", errTargetMissed), exitFailed: errors.New("no disk"),
	} {
		if got := exitCode(err); got != want {
			t.Errorf("%v: exit %d, want %d", err, got, want)
		}
	}
}

// TestMissingBinary checks that the benchmark fails if a binary cannot be started.
func TestMissingBinary(t *testing.T) {
	dir := t.TempDir() + "/data"
	cmd := rootCommand()
	cmd.SetArgs([]string{"--starling", "/nowhere/starling", "--floor", "/nowhere/floor", "--nodes", "1", "--dir", dir})
	if err := cmd.ExecuteContext(t.Context()); exitCode(err) != exitFailed {
		t.Error(err)
	}
}

func TestResolveStores(t *testing.T) {
	t.Setenv("PATH", "/nowhere")
	for _, c := range []struct {
		suite, only, redis, release, want, served string
	}{
		{ycsbSuite, "", "", "", "starling floor", "starling floor"},
		{ycsbSuite, "", "/r", "", "starling floor redis", "starling floor redis"},
		{ycsbSuite, "direct,floor", "/r", "", "floor direct", "floor"},
		{ycsbSuite, "direct", "", "", "direct", "floor"},
		{ycsbSuite, "linear,release,starling", "", "/old", "starling release linear", "starling release"},
		{bulkSuite, "", "/r", "/old", "starling release pebble redis", "starling release pebble redis"},
		{sizeSuite, "", "/r", "/old", "starling release pebble", "starling release pebble"},
	} {
		o := options{
			suite: c.suite, starlingBinary: "s", baselineBinary: "f", redisBinary: c.redis, releaseBinary: c.release,
			onlyStores: strings.FieldsFunc(c.only, func(r rune) bool { return r == ',' }),
		}
		if err := o.resolveStores(); err != nil || strings.Join(o.stores, " ") != c.want ||
			strings.Join(o.storesToStart(), " ") != c.served {
			t.Errorf("%+v: %v, served by %v, %v", c, o.stores, o.storesToStart(), err)
		}
	}
	o := options{suite: ycsbSuite, starlingBinary: "s", baselineBinary: "f", onlyStores: []string{"etcd"}}
	if err := o.resolveStores(); exitCode(err) != exitUsage {
		t.Errorf("etcd is not installed: %v", err)
	}
}
