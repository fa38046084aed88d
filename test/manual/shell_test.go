//go:build unix

package manual

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// exampleTimeout bounds the run time of one example.
const exampleTimeout = 5 * time.Minute

// shellSetup makes curl fail on an error status. Curl rejects --fail-with-body together with -f.
const shellSetup = `set -o pipefail
curl() {
  local fail=--fail-with-body
  if [[ " $* " =~ \ (-[a-zA-Z]*f[a-zA-Z]*|--fail)\  ]]; then fail=; fi
  command curl -s --noproxy '*' $fail "$@"
}
`

// dummyAWSAccount keeps AWS clients from looking for real credentials.
var dummyAWSAccount = []string{
	"AWS_ACCESS_KEY_ID=dummy", "AWS_SECRET_ACCESS_KEY=dummy", "AWS_DEFAULT_REGION=us-east-1", "AWS_EC2_METADATA_DISABLED=true",
	"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull, "AWS_PAGER=",
}

// shell is a bash process that runs examples one after another, like a reader's terminal.
type shell struct {
	process *spawn.Process
	input   io.Writer
}

// startShell starts a shell in an empty directory. It and its jobs end with the test.
func startShell(t *testing.T, env ...string) *shell {
	s := &shell{}
	s.process = &spawn.Process{
		Name: "bash", Binary: "bash", Env: slices.Concat(spawn.ServerEnviron(), dummyAWSAccount, env), OwnProcessGroup: true,
		LogFile: filepath.Join(t.TempDir(), "log"),
		BeforeStart: func(cmd *exec.Cmd) (err error) {
			cmd.Dir = t.TempDir()
			s.input, err = cmd.StdinPipe()
			return err
		},
	}
	if err := s.process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-s.process.PID(), syscall.SIGKILL) // fails if nothing is left
		s.process.Kill()
	})
	s.send(shellSetup)
	return s
}

func (s *shell) send(commands string) {
	_, _ = io.WriteString(s.input, commands+"\n") // await reports that the shell has exited
}

// run runs an example and returns its output. The error reports an unexpected exit code or output.
func (s *shell) run(t *testing.T, e example) (string, error) {
	dir := t.TempDir()
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(dir, name)) // a missing file is empty
		return string(text)
	}
	script := fmt.Sprintf(`results='%s'
{ trap 'echo $? >>"$results/failures"' ERR
%s
trap - ERR; } </dev/null >"$results/output" 2>&1
echo >"$results/done"`, dir, e.code)
	if e.endless {
		if e.output == "" {
			return "", errors.New("an example that runs until interrupted must show its output")
		}
		e.output += "…"
		script = "set -m; (" + script + ") & set +m" // in a process group of its own
		defer func() { _, _ = s.run(t, example{code: "kill -- -$!; wait $!"}) }()
	}
	start := time.Now()
	s.send(script)
	err := s.await(func() bool {
		return read("done") != "" || (e.endless && matchesOutput(read("output"), e.output))
	})
	if elapsed := time.Since(start); elapsed > 5*time.Second {
		t.Logf("%.0f s: %.80q", elapsed.Seconds(), e.code)
	}
	if err == nil {
		err = e.checkResult(read("output"), strings.Fields(read("failures")))
	}
	return read("output"), err
}

func (s *shell) await(done func() bool) error {
	timeout := time.After(exampleTimeout)
	for !done() {
		select {
		case <-s.process.Exited():
			return fmt.Errorf("the shell exited: %s", s.process.ReadLog())
		case <-timeout:
			return fmt.Errorf("still running after %v", exampleTimeout)
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

// checkResult compares an example with its output and the exit codes of its failed commands.
func (e example) checkResult(output string, failures []string) error {
	var want []int
	if e.exitCode != 0 {
		want = append(want, e.exitCode)
	}
	if fmt.Sprint(failures) != fmt.Sprint(want) {
		return fmt.Errorf("commands failed with the exit codes %v, want %v", failures, want)
	}
	if e.output != "" && !matchesOutput(output, e.output) {
		return fmt.Errorf("the page shows a different output:\n%s", e.output)
	}
	return nil
}

func TestShell(t *testing.T) {
	s := startShell(t)
	for _, c := range []struct {
		example example
		passes  bool
	}{
		{example{code: "x=1; false || true"}, true},
		{example{code: "echo $x; sleep 1000", output: "1", endless: true}, true},
		{example{code: "echo $x", output: "2"}, false},
		{example{code: "false | cat; true"}, false},
		{example{code: "sh -c 'exit 4'", exitCode: 4}, true},
		{example{code: "false; sh -c 'exit 4'", exitCode: 4}, false},
		{example{code: "true", exitCode: 4}, false},
		{example{code: "exit"}, false},
	} {
		if _, err := s.run(t, c.example); (err == nil) != c.passes {
			t.Errorf("%+v: got error %v", c.example, err)
		}
	}
}
