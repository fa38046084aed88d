package cli

import (
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
	"github.com/starling-db/starling/test/proctest"
)

// runCompletion returns the completions of the last word of a command line, without descriptions, and
// the directive.
func (c cli) runCompletion(t *testing.T, words ...string) (candidates []string, directive string) {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(c.mustRun(t, append([]string{"__complete"}, words...)...)), "\n")
	for _, line := range lines[:len(lines)-1] {
		candidate, _, _ := strings.Cut(line, "\t")
		candidates = append(candidates, candidate)
	}
	return candidates, lines[len(lines)-1]
}

// Values of cobra.ShellCompDirective, as printed on the last line of completion output.
const (
	directiveDefault   = ":0"
	directiveNoFiles   = ":4"
	directiveFileExt   = ":8"
	directiveDirsOnly  = ":16"
	directiveKeepOrder = ":36"
)

func TestCompletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		c.mustRun(t, "bucket", "create", "carts")
		c.mustRun(t, "bucket", "create", "two words")
		const levels, buckets = "one two three quorum all local_one local_quorum each_quorum", "carts|default|two words"
		for _, test := range []struct{ line, want, directive string }{
			{"get k -r ", levels, directiveKeepOrder},
			{"put k v --write ", levels, directiveKeepOrder},
			{"bucket create b -w ", levels, directiveKeepOrder},
			{"get k --consistency ", levels, directiveKeepOrder},
			{"put k v --durability ", "sync memory", directiveKeepOrder},
			{"put k v --ttl ", "10m 24h none", directiveKeepOrder},
			{"bucket alter b --ttl ", "10m 24h none", directiveKeepOrder},
			{"bucket create b --conflict ", "siblings lww linearizable merge counter", directiveKeepOrder},
			{"status -o ", "table json raw", directiveKeepOrder},
			{"export carts --siblings ", "error latest all", directiveKeepOrder},
			{"bench --workload ", "a b c d e f w", directiveKeepOrder},
			{"bench --distribution ", "zipfian uniform latest", directiveKeepOrder},
			{"server --log-level ", "debug info warn error", directiveKeepOrder},
			{"server --config ", "yaml yml", directiveFileExt},
			{"server --dir ", "", directiveDirsOnly},
			{"export carts --file ", "", directiveDefault},
			{"get k -b ", buckets, directiveNoFiles},
			{"query ", buckets, directiveNoFiles},
			{"query carts ", "", directiveNoFiles},
			{"scan ", buckets, directiveNoFiles},
			{"export ", buckets, directiveNoFiles},
			{"bucket show ", buckets, directiveNoFiles},
			{"bucket drop ", buckets, directiveNoFiles},
			{"bucket alter ", buckets, directiveNoFiles},
			{"bucket create ", "", directiveNoFiles},
			{"repair ", buckets, directiveNoFiles},
			{"verify ", buckets, directiveNoFiles},
			{"task ", "cancel list show wait", directiveNoFiles},
			{"import ", buckets, directiveNoFiles},
			{"import carts ", "", directiveDefault},
			{"import carts f ", "", directiveNoFiles},
			{"man ", "", directiveDirsOnly},
			{"get ", "", directiveNoFiles},
			{"put k v --context ", "", directiveNoFiles},
			{"bucket ", "alter create defaults drop limit list show", directiveNoFiles},
			{"completion ", "bash fish powershell zsh", directiveNoFiles},
			{"sta", "status", directiveNoFiles},
		} {
			got, directive := c.runCompletion(t, strings.Split(test.line, " ")...)
			text := strings.Join(got, " ")
			if strings.Contains(test.want, "|") {
				text = strings.Join(got, "|")
			}
			if text != test.want || directive != test.directive {
				t.Errorf("%q: %q %s, want %q %s", test.line, text, directive, test.want, test.directive)
			}
		}
	})
}

// An unresponsive cluster neither blocks the shell, regardless of --timeout, nor adds text to the
// command line.
func TestCompletionWithoutACluster(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }() // the test is over
	for _, addr := range []string{unusedAddr(t), silent.Addr().String()} {
		start := time.Now()
		got, directive := cli{}.runCompletion(t, "scan", "--timeout", "10m", "--addr", addr, "")
		if len(got) > 0 || directive != directiveNoFiles {
			t.Errorf("%q, %s", got, directive)
		}
		if took := time.Since(start); took > proctest.WaitTimeout {
			t.Errorf("completion took %v", took)
		}
	}
}

// shells lists the supported shells, each with its flag for checking a script's syntax, if it has
// one.
var shells = []struct{ name, flag string }{{"bash", "-n"}, {"zsh", "-n"}, {"fish", "--no-execute"}, {"powershell", ""}}

func TestCompletionScripts(t *testing.T) {
	for _, shell := range shells {
		for _, args := range [][]string{nil, {"--no-descriptions"}} {
			script := cli{}.mustRun(t, append([]string{"completion", shell.name}, args...)...)
			if !strings.Contains(script, "__complete") {
				t.Errorf("%s: no script:\n%.200s", shell.name, script)
			}
			path, err := exec.LookPath(shell.name)
			if err != nil || shell.flag == "" {
				continue
			}
			check := exec.Command(path, shell.flag)
			check.Stdin = strings.NewReader(script)
			if out, err := check.CombinedOutput(); err != nil || len(out) > 0 {
				t.Errorf("%s: %v: %s", shell.name, err, out)
			}
		}
	}
}

// TestCompletionInBash runs the completion script and the binary in bash. It emulates
// bash-completion, which need not be installed.
func TestCompletionInBash(t *testing.T) {
	long.Test(t)
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("bash is not installed")
	}
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	const program = `
PATH="$1:$PATH"; shift
source <(starling completion bash)
_init_completion() {
  words=("${COMP_WORDS[@]}") cword=$COMP_CWORD cur=${COMP_WORDS[COMP_CWORD]} prev=${COMP_WORDS[COMP_CWORD-1]}
}
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMP_LINE="$*" COMP_POINT=${#COMP_LINE} COMP_TYPE=9
__start_starling starling 2>/dev/null
printf '%s\n' "${COMPREPLY[@]}"
`
	addr := testcluster.New(t, testcluster.Options{Nodes: 1}).ClientAddr(0)
	cli{}.mustRun(t, "bucket", "create", "carts", "--addr", addr)
	for line, want := range map[string]string{
		"starling hin":                         "hints ",
		"starling get k -r q":                  "quorum ",
		"starling scan --addr=" + addr + " ca": "carts ",
	} {
		args := append([]string{"-c", program, "bash", filepath.Dir(binary)}, strings.Split(line, " ")...)
		out, err := exec.Command(bash, args...).CombinedOutput()
		got := strings.TrimSpace(string(out))
		if err != nil || got != strings.TrimSpace(want) {
			t.Errorf("%q becomes %q (%v), want %q", line, out, err, want)
		}
	}
}
