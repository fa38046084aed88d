//go:build unix

package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// fakeGo stands in for the go, chaos and soak commands. It logs its arguments, and prints
// $FAILURE and fails if they contain $FAIL.
const fakeGo = `#!/bin/sh
echo "$*" >>"$LOG"
case $* in
*"$FAIL"*) printf %s "$FAILURE" && exit 1 ;;
'env CC') echo sh ;;
'env GOVERSION') echo go1.99.0 ;;
'env GOROOT') echo "download $GOTOOLCHAIN" >>"$LOG" && dirname "$0" ;;
'run ./test/long/list changed base') printf '%s Changed\n' ./node ./ring ;;
'list -test'*) printf '%s\n' '9 m/big.test a ' '2 m/small.test a ' '1 m/small a ' '3 m/starling/test/tool.test a ' '5 m/cluster.test m/starling/node a ' ;;
'run ./test/long/list ci') printf '%s\n' './node CI' './test/proctest CI' './test/compat CI' './test/clients CI' './test/sim CI' ;;
'run ./test/long/list rest') printf '%s Rest\n' ./node ./node/kv ./cmd/c ./test/proctest ./test/chaos ./test/sim ./test/sim/planted ./new ;;
'run ./test/long/list fuzz'*) echo "./ring Fuzz$4" ;;
*'Rest ./test/chaos') echo 'skipped: TestContainers: no Docker' ;;
'list -C deploy/check ./...') printf '%s\n' check/helm check/kubernetes ;;
'list ./...') printf '%s\n' ./node ./ring ;;
list*) shift && printf '%s\n' "$@" ;;
build* | 'test -c'*)
	while [ "$1" != -o ]; do shift; done
	case $2 in
	*/chaos | */soak) cp "$0" "$2" ;;
	*/report) printf '#!/bin/sh\ncat\n' >"$2" && chmod +x "$2" ;;
	*) echo '#!/bin/sh' >"$2" && chmod +x "$2" ;;
	esac ;;
esac
`

// runScript runs a script with fakeGo, and returns the go commands that it ran and its output.
func runScript(t *testing.T, fail, script string, args ...string) (commands []string, output string, err error) {
	t.Helper()
	const noop = "#!/bin/sh\n"
	bin := t.TempDir()
	for name, text := range map[string]string{"go": fakeGo, "gofmt": noop, "apt-get": noop} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	log := filepath.Join(bin, "log")
	cmd := exec.Command("bash", append([]string{"../../" + script}, args...)...)
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "LOG="+log, "FAIL="+fail, "GOTOOLCHAIN=local")
	out, err := cmd.CombinedOutput()
	t.Logf("%s:\n%s", script, out)
	text, readErr := os.ReadFile(log)
	if readErr != nil && !os.IsNotExist(readErr) {
		t.Fatal(readErr)
	}
	return strings.Split(string(text), "\n"), string(out), err
}

// TestScriptsRunEachStepOnce checks that .ci/run and `scripts/test --rest` each run their own steps
// exactly once, and none of the other's. A failure of any step must fail the script, even if the
// step runs in the background.
func TestScriptsRunEachStepOnce(t *testing.T) {
	long.Test(t)
	type script struct{ command, steps []string }
	scripts := []script{
		{[]string{".ci/run"}, []string{
			"vet ./...", "tool staticcheck ./...", "./test/lint/crossvet", "-short ./cmd/starling/internal/cli",
			"-run CI ./node", "-run CI ./test/proctest", "--duration 20s",
			"-run CI ./test/compat", "-C ./test/sim -run CI -seeds 12 -replay", "-replay=false -seeds 3",
			"-cpu 1 -skip ^Test.*", "-cpu 1 -run ^Test(Items",
			"-C test/dynamodb -run", "-run CI ./test/clients", "-run ^Test(Libraries|",
		}},
		{[]string{"scripts/test", "--rest"}, []string{
			"Rest ./test/sim/planted",
			"list rest", "-run Rest ./node/kv", "^TestSeeds$ -first 13", "-replay=false -first 301", "-short -replay",
			"test -C deploy/check check/helm",
			"-skip ^TestKubelets ./kubernetes", "-run ^TestKubelets ./kubernetes",
			"list fuzz 2/4", "-fuzz ^Fuzz3/4$", "-C test/dynamodb -skip",
			"-cpu 1 -run ^Test.*", "-cpu 1 -skip ^Test(Items",
			"-cpu 1 ./ring", "--duration 2m --purge --target processes", "-strict-figures",
		}},
	}
	for _, s := range scripts {
		commands, _, err := runScript(t, "no command", s.command[0], s.command[1:]...)
		if err != nil {
			t.Fatalf("%s: %v", s.command, err)
		}
		for _, step := range slices.Concat(scripts[0].steps, scripts[1].steps) {
			got, want := strings.Count(strings.Join(commands, "\n"), step), 0
			if slices.Contains(s.steps, step) {
				want = 1
			}
			if got != want {
				t.Errorf("%s ran %q %d times, want %d", s.command, step, got, want)
			}
		}
		for _, step := range s.steps {
			if _, _, err := runScript(t, step, s.command[0], s.command[1:]...); err == nil {
				t.Errorf("%s passed although %q failed", s.command, step)
			}
		}
	}
}

func TestCIContinuesPastFailures(t *testing.T) {
	long.Test(t)
	for fail, parts := range map[string][]string{
		"vet ./...": {"lint"}, "./test/sim -run CI": {"simulation"}, "CI ./node": {"long"},
		"list ci": {"long", "processes", "compat", "clients", "simulation"},
	} {
		commands, output, err := runScript(t, fail, ".ci/run")
		if err == nil || !strings.Contains(strings.Join(commands, "\n"), "--duration 20s") {
			t.Errorf("after %q failed: %v; want a failure, and the last part to run", fail, err)
		}
		if !strings.Contains(output, "--- FAILED: ") && fail != "list ci" {
			t.Errorf("after %q failed, the output lacks the failed step", fail)
		}
		_, repeat, _ := strings.Cut(output, "run: .ci/run")
		if got := strings.Fields(repeat); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(parts))) {
			t.Errorf("after %q failed, the summary repeats %q, want %q", fail, got, parts)
		}
	}
	commands, output, err := runScript(t, "no command", ".ci/run", "compat")
	if err != nil || strings.Count(strings.Join(commands, "\n"), "-run ") != 1 || !strings.Contains(output, "ok      compat") {
		t.Errorf("one part: %v, %q", err, commands)
	}
	if _, _, err := runScript(t, "no command", ".ci/run", "compt"); err == nil {
		t.Error("an unknown part was accepted")
	}
}

// failedTestOutput has one failure of each kind, as go test prints them.
const failedTestOutput = `--- FAIL: TestParent (0.10s)
    --- FAIL: TestParent/child (0.05s)
        a_test.go:12: got 1, want 2
FAIL
FAIL	github.com/starling-db/starling/ring	0.2s
ok  	github.com/starling-db/starling/lease	0.2s
==================
WARNING: DATA RACE
Write at 0x00c000012345 by goroutine 8:
  runtime.mapassign()
      runtime/map.go:10 +0x1
  github.com/starling-db/starling/node.write()
      github.com/starling-db/starling/node/write.go:20 +0x1
  github.com/starling-db/starling/node.caller()
      github.com/starling-db/starling/node/caller.go:25 +0x1

Previous read at 0x00c000012345 by goroutine 7:
  github.com/starling-db/starling/node.read()
      github.com/starling-db/starling/node/read.go:30 +0x1
==================
FAIL	github.com/starling-db/starling/node	1.0s
panic: test timed out after 30m0s
	running tests:
		TestSeeds/seed/7 (29m1s)

goroutine 9 [sync.Mutex.Lock]:
github.com/starling-db/starling/test/sim.Run()
	github.com/starling-db/starling/test/sim/run.go:40 +0x1
FAIL	github.com/starling-db/starling/test/sim	1800.3s
client/a.go:1:2: undefined: x
FAIL	github.com/starling-db/starling/client [build failed]
FAIL
`

const wantDigest = `race ring: TestParent/child (0.05s)
    a_test.go:12: got 1, want 2
race node: DATA RACE
    node/write.go:20
    node/read.go:30
race test/sim: panic: test timed out after 30m0s
    running: TestSeeds/seed/7 (29m1s)
    test/sim/run.go:40
race client: FAIL	github.com/starling-db/starling/client [build failed]
    client/a.go:1:2: undefined: x
`

func TestCIEndsWithDigestOfFailures(t *testing.T) {
	long.Test(t)
	digest := func(fail, output string, parts ...string) string {
		t.Setenv("FAILURE", output)
		_, output, _ = runScript(t, fail, ".ci/run", parts...)
		_, output, _ = strings.Cut(output, "=== failures\n")
		output, _, _ = strings.Cut(output, "=== CI failed")
		return output
	}
	if got := digest("-cpu 1 -skip", failedTestOutput, "race"); got != wantDigest {
		t.Errorf("got the digest\n%s\nwant\n%s", got, wantDigest)
	}
	if got := digest("--duration", "lost a write\n", "chaos"); !strings.Contains(got, "    lost a write\n") {
		t.Errorf("the digest of a step without tests lacks its output:\n%s", got)
	}

	// Long messages displace no failure, whether its part runs in the foreground or the background.
	verbose := "--- FAIL: TestVerbose (1s)\n" + strings.Repeat("    a_test.go:1: message\n", 100)
	got := digest("-run CI", strings.Repeat(verbose, 5), "processes", "simulation")
	if lines := strings.Count(got, "\n"); lines != 33 || strings.Count(got, "TestVerbose (1s)\n    a_test.go") != 10 {
		t.Errorf("got %d lines, want 33 with 10 failures and their messages:\n%s", lines, got)
	}
}
