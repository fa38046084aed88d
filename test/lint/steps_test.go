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

// fakeGo stands in for the go and chaos commands. It logs its arguments, and fails if they
// contain $FAIL.
const fakeGo = `#!/bin/sh
echo "$*" >>"$LOG"
case $* in
*"$FAIL"*) exit 1 ;;
'env CC') echo sh ;;
'run ./test/long/list ci') printf '%s\n' './test/compat CI' './test/sim CI' ;;
'run ./test/long/list rest') echo './node Rest' ;;
'list ./...') printf '%s\n' ./node ./ring ;;
list*) shift && printf '%s\n' "$@" ;;
build* | 'test -c'*)
	while [ "$1" != -o ]; do shift; done
	case $2 in
	*/chaos) cp "$0" "$2" ;;
	*) echo '#!/bin/sh' >"$2" && chmod +x "$2" ;;
	esac ;;
esac
`

// runScript runs a script with fakeGo, and returns the go commands that it ran.
func runScript(t *testing.T, fail, script string, args ...string) (commands []string, err error) {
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
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "LOG="+log, "FAIL="+fail)
	out, err := cmd.CombinedOutput()
	t.Logf("%s:\n%s", script, out)
	text, readErr := os.ReadFile(log)
	if readErr != nil {
		t.Fatal(readErr)
	}
	return strings.Split(string(text), "\n"), err
}

// TestScriptsRunEachStepOnce checks that .ci/run and `scripts/test --rest` each run their own steps
// exactly once, and none of the other's. A failure of any step must fail the script, even if the
// step runs in the background.
func TestScriptsRunEachStepOnce(t *testing.T) {
	long.Test(t)
	type script struct{ command, steps []string }
	scripts := []script{
		{[]string{".ci/run"}, []string{
			"vet ./...", "tool staticcheck ./...", "./test/lint/crossvet", "-short ./cmd/starling/internal/cli", "list ci",
			"-run CI ./test/compat", "-run CI ./test/sim -seeds 12", "-cpu 1 -skip", "-cpu 1 -run ^$",
			"-C test/dynamodb -run",
		}},
		{[]string{"scripts/test", "--rest"}, []string{
			"list rest", "-run Rest ./node", "./test/sim -first 13", "-C deploy/check", "-C test/dynamodb -skip",
			"-cpu 1 -run ^Test", "-cpu 1 ./ring", "--duration 2m --purge --target processes", "-strict-figures",
		}},
	}
	for _, s := range scripts {
		commands, err := runScript(t, "no command", s.command[0], s.command[1:]...)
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
			if _, err := runScript(t, step, s.command[0], s.command[1:]...); err == nil {
				t.Errorf("%s passed although %q failed", s.command, step)
			}
		}
	}
}
