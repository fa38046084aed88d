package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
)

// defaultCommandTree returns the command tree for an empty environment.
func defaultCommandTree() []*cobra.Command {
	return cmdflag.AllCommands(rootCommand(cmdenv.New(cmdenv.Streams{
		Out: &strings.Builder{}, Err: &strings.Builder{},
	})))
}

// Every command has a description and an example.
func TestHelp(t *testing.T) {
	for _, cmd := range defaultCommandTree() {
		path := cmd.CommandPath()
		if cmd.Short == "" || cmd.Long == "" || cmd.Example == "" {
			t.Errorf("%s: a command needs Short, Long and Example", path)
		}
		for line := range strings.Lines(cmd.Long + "\n" + cmd.Example) {
			if len(strings.TrimRight(line, "\n")) > 120 {
				t.Errorf("%s: a line of its help is longer than 120: %s", path, line)
			}
		}
		r := cli{}.run(t, append(strings.Fields(path)[1:], "--help")...)
		if r.code != cmdenv.ExitOK || !strings.Contains(r.out, cmd.Example) ||
			!strings.Contains(r.out, strings.TrimSpace(cmd.Long)) {
			t.Errorf("%s --help: exit %d: %s%s", path, r.code, r.out, r.stderr)
		}
	}
}

// Every command's help must begin with an example and fit on one screen. The root and the commands
// in shortHelpEntries have to fit only on a terminal, because piped help is not abridged.
func TestHelpFitsOnAScreen(t *testing.T) {
	const lines = 40
	for _, cmd := range defaultCommandTree() {
		cmd.InitDefaultHelpFlag()
		for _, terminal := range []bool{true, false} {
			text := helpText(cmd, terminal)
			if !strings.HasPrefix(text, "Examples:\n"+cmd.Example) {
				t.Errorf("%s: the example does not come first:\n%s", cmd.CommandPath(), text)
			}
			abridged := !cmd.HasParent() || shortHelpEntries[cmd.CommandPath()] != nil
			if n := strings.Count(text, "\n"); n > lines && (terminal || !abridged) {
				t.Errorf("%s: %d lines, and a screen has %d:\n%s", cmd.CommandPath(), n, lines, text)
			}
			cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
				if f.Hidden {
					return // --version, which is a command, too
				}
				if !strings.Contains(text, "--"+f.Name) {
					t.Errorf("%s: --%s is missing", cmd.CommandPath(), f.Name)
				}
				if !terminal && !strings.Contains(text, f.Usage) && !strings.Contains(f.Usage, "`") {
					t.Errorf("%s: --%s is not explained", cmd.CommandPath(), f.Name)
				}
			})
		}
	}
}

// On a terminal, help describes fewer server settings than in a file.
func TestHelpOnATerminal(t *testing.T) {
	for _, terminal := range []bool{true, false} {
		var out strings.Builder
		env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &out, IsTerminal: func(io.Writer) bool { return terminal }})
		root := rootCommand(env)
		setHelpFunc(env, root)
		root.SetArgs([]string{"server", "--help"})
		if err := errors.Join(root.Execute(), env.Stdout.Flush()); err != nil {
			t.Fatal(err)
		}
		if text := out.String(); !strings.HasPrefix(text, "Examples:\n") ||
			strings.Contains(text, "More flags: ") != terminal {
			t.Errorf("terminal %v:\n%s", terminal, text)
		}
	}
}

// Help lists every top-level command once, under a heading that ends in "Commands:".
func TestEveryCommandIsInOneGroup(t *testing.T) {
	root := rootCommand(cmdenv.New(cmdenv.Streams{}))
	root.InitDefaultHelpCmd()
	var want []string
	for _, cmd := range root.Commands() {
		if !cmd.Hidden {
			want = append(want, cmd.Name())
		}
	}
	var piped, terminal []string
	for section := range strings.SplitSeq(cli{}.mustRun(t, "--help"), "\n\n") {
		_, entries, _ := strings.Cut(section, " Commands:\n")
		for entry := range strings.Lines(entries) {
			piped = append(piped, strings.Fields(entry)[0])
		}
	}
	for line := range strings.Lines(cli{isTerminal: true}.mustRun(t, "--help")) {
		if _, names, ok := strings.Cut(line, " Commands:"); ok {
			terminal = append(terminal, strings.Split(strings.TrimSpace(names), ", ")...)
		}
	}
	for where, got := range map[string][]string{"in a pipe": piped, "on a terminal": terminal} {
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("update commandGroups: %s, help lists\n%v, want\n%v", where, got, want)
		}
	}
}

// A misspelled name gets a suggestion.
func TestTyposGetSuggestions(t *testing.T) {
	for line, want := range map[string]string{
		"clutser":                     "cluster",
		"keys":                        "scan",
		"ping":                        "health",
		"cluster jion n4 --weight 2":  "did you mean join?",
		"bucket crate carts":          "did you mean create?",
		"cluster repair":              "did you mean starling repair?",
		"server --clint-addr :7400":   "did you mean --client-addr?",
		"server --data-dir /data":     "did you mean --dir?",
		"get k --timeot 1s":           "did you mean --timeout?",
		"server --client-advert x":    "did you mean --client-advertise?",
		"bucket create b --t 1h":      "did you mean --rto or --timeout or --token-file or --ttl?",
		"user revok app":              "did you mean revoke or revoke-token?",
		"cert frobnicate":             `unknown command "frobnicate"`,
		"transaction":                 "txn",
		"task frobnicate":             `unknown command "frobnicate" for "starling task" (see starling task --help)`,
		"status --frobnicate":         "unknown flag: --frobnicate (see starling status --help)",
		"cluster --frobnicate status": "unknown flag: --frobnicate (see starling cluster --help)",
	} {
		if r := (cli{}).run(t, strings.Fields(line)...); r.code != cmdenv.ExitUsage ||
			!strings.Contains(r.stderr, want) {
			t.Errorf("%s: exit %d: %s", line, r.code, r.stderr)
		}
	}
}

// Every example is valid: its command and flags exist, and it has the right number of arguments.
func TestHelpExamplesAreValid(t *testing.T) {
	for _, cmd := range defaultCommandTree() {
		lines := exampleCommands(cmd.Example)
		if len(lines) == 0 {
			t.Errorf("%s: no example is a command of this binary: %s", cmd.CommandPath(), cmd.Example)
		}
		for _, line := range lines {
			if err := checkCommandLine(line); err != nil {
				t.Errorf("%s: example %q: %v", cmd.CommandPath(), line, err)
			}
		}
	}
	for _, line := range []string{
		"starling frobnicate", "starling get", "starling get k --frobnicate", "starling get k --timeout soon",
	} {
		if checkCommandLine(strings.Fields(line)) == nil {
			t.Errorf("the invalid command %s was accepted", line)
		}
	}
}

// checkCommandLine validates a command line without running it.
func checkCommandLine(line []string) error {
	env := cmdenv.New(cmdenv.Streams{Out: &strings.Builder{}, Err: &strings.Builder{}})
	cmd, rest, err := rootCommand(env).Find(line[1:])
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return errors.Join(cmd.ValidateArgs(cmd.Flags().Args()), checkGlobalFlags(env, cmd))
}

// lineContinuation matches a backslash that continues a command on the next line.
var lineContinuation = regexp.MustCompile(`\s*\\\n\s*`)

// exampleCommands extracts the starling commands from a help text, including those in pipelines and
// substitutions. Three spaces separate a command from its description.
func exampleCommands(text string) (found [][]string) {
	for line := range strings.Lines(lineContinuation.ReplaceAllString(text, " ")) {
		quoted, part := false, ""
		add := func() {
			part, _, _ = strings.Cut(strings.TrimSpace(part), "   ")
			if strings.HasPrefix(part, "starling ") {
				found = append(found, splitCommandLine(part))
			}
			part = ""
		}
		redirected := false
		for _, r := range strings.TrimSpace(line) {
			quoted = quoted != (r == '\'')
			switch {
			case !quoted && strings.ContainsRune("|&;()", r):
				add()
				redirected = false
			case !quoted && (r == '<' || r == '>'):
				redirected = true
			case !redirected:
				part += string(r)
			}
		}
		add()
	}
	return found
}

func TestExampleCommands(t *testing.T) {
	for text, want := range map[string]string{
		"  starling get k -o raw | head -c -1 > f":   `[[starling get k -o raw]]`,
		"  source <(starling completion bash)":       `[[starling completion bash]]`,
		"  starling put k '{\"a\": 1} > b' -w all":   `[[starling put k {"a": 1} > b -w all]]`,
		"  starling put k - < f":                     `[[starling put k -]]`,
		"  starling tour       see\n starling dev":   `[[starling tour] [starling dev]]`,
		"  starling server --name b \\\n    --dir d": `[[starling server --name b --dir d]]`,
		"  starling man d && man ./d/f":              `[[starling man d]]`,
		"  other":                                    `[]`,
	} {
		if got := fmt.Sprint(exampleCommands(text)); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

// The help of the root command lists every exit code.
func TestExitCodesInHelp(t *testing.T) {
	help := cli{}.mustRun(t, "--help")
	if len(exitCodeDescriptions) != cmdenv.ExitSiblings+1 {
		t.Errorf("%d exit codes", len(exitCodeDescriptions))
	}
	for code, meaning := range exitCodeDescriptions {
		if meaning == "" || !strings.Contains(help, fmt.Sprintf("  %d %s", code, meaning)) {
			t.Errorf("exit code %d (%s) is not in the help", code, meaning)
		}
	}
}

// TestManPages checks that there is a page for each command, and that the pages do not depend on the
// environment.
func TestManPages(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "1700000000")
	dir, again := filepath.Join(t.TempDir(), "man", "man1"), t.TempDir()
	cli{}.mustRun(t, "man", dir)
	cli{environ: []string{"STARLING_ADDR=elsewhere:1", "STARLING_HTTP_ADDR=elsewhere:2"}}.mustRun(t, "man", again)
	var pages []string
	for _, cmd := range defaultCommandTree() {
		page := strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ".1"
		pages = append(pages, page)
		text, err := os.ReadFile(filepath.Join(dir, page))
		if err != nil {
			t.Error(err)
			continue
		}
		for _, want := range []string{".TH", "Nov 2023", ".SH NAME", ".SH SYNOPSIS", ".SH EXAMPLE"} {
			if !strings.Contains(string(text), want) {
				t.Errorf("%s has no %s", page, want)
			}
		}
		other, err := os.ReadFile(filepath.Join(again, page))
		if err != nil || string(other) != string(text) {
			t.Errorf("%s depends on the environment (%v)", page, err)
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if !slices.Contains(pages, entry.Name()) {
			t.Errorf("a man page has no matching command: %s", entry.Name())
		}
	}
	if groff, err := exec.LookPath("groff"); err == nil {
		if out, err := exec.Command(groff, "-man", "-ww", "-z", "-T", "utf8", filepath.Join(dir, "starling-server.1")).CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("groff: %v: %s", err, out)
		}
	}
}

func TestManWithoutADirectory(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if r := (cli{}).run(t, "man", file); r.code != cmdenv.ExitFailed || !strings.Contains(r.stderr, file) {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
}
