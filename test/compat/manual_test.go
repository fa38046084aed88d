//go:build unix

package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// flagsGoldenFile is the golden file that lists the flags of a release's commands, one per line.
const flagsGoldenFile = "options.txt"

// manFlagPattern matches the start of a flag's entry in a man page. It captures the short name, if any, and
// the long name.
var manFlagPattern = regexp.MustCompile(`(?m)^(?:\\fB(-\w)\\fP, )?\\fB(--[\w-]+)\\fP`)

// flagsByCommand generates the man pages of binary, and returns the flags of each leaf command.
func flagsByCommand(t *testing.T, binary string) map[string][]string {
	t.Helper()
	dir := t.TempDir()
	if got := runCommand(t, binary, "", "man", dir); got.code != 0 {
		t.Fatal(got.stderr)
	}
	pages, err := filepath.Glob(filepath.Join(dir, "starling-*.1"))
	if err != nil || len(pages) == 0 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	all := make(map[string][]string)
	for _, page := range pages {
		stem := strings.TrimSuffix(page, ".1")
		name := strings.ReplaceAll(strings.TrimPrefix(filepath.Base(stem), "starling-"), "-", " ")
		// Skip commands that have subcommands. The page names alone are ambiguous (revoke-token is
		// not a subcommand of revoke), so also check the help text.
		if slices.ContainsFunc(pages, func(other string) bool { return strings.HasPrefix(other, stem+"-") }) &&
			strings.Contains(runCommand(t, binary, "", strings.Fields(name+" --help")...).stdout, name+" [command]") {
			continue
		}
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		all[name] = nil
		for _, found := range manFlagPattern.FindAllStringSubmatch(string(text), -1) {
			all[name] = append(all[name], strings.TrimSpace(found[2]+" "+found[1]))
		}
	}
	return all
}

// deletedFlags lists the lines of the golden files that were deleted on purpose. The changelog must give an upgrade
// step for each.
var deletedFlags = []string{
	"bench --json", "doctor node --base-interval", "doctor node --renew", "drill failover --for", "drill failover --how",
	"import --patience", "server --base-interval", "server --renew",
}

func TestDeletedFlagsAreInChangelog(t *testing.T) {
	notes := release.ReadNotes(t, moduleRoot)
	for _, line := range deletedFlags {
		if command, flag, _ := strings.Cut(line, " --"); command == "server" || command == "doctor node" {
			notes.CheckEntry(t, "flag", flag) // these commands take the settings as flags
		} else {
			notes.CheckEntry(t, command, "--"+flag)
		}
	}
}

// TestEarlierFlagsStillExist checks that every other command and flag of the earlier releases still
// exists. This also covers the server's settings, which have the same names in the environment and
// the config file.
func TestEarlierFlagsStillExist(t *testing.T) {
	long.Test(t)
	currentBinary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	currentFlags := flagsByCommand(t, currentBinary)
	release.Each(t, func(t *testing.T, r release.Release) {
		if *rewrite {
			rewriteFlagsGolden(t, r)
		}
		golden, err := os.ReadFile(r.Testdata(flagsGoldenFile))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(golden)) {
			name, option, _ := strings.Cut(strings.TrimSpace(line), " --")
			// An option may gain a short name, but must not lose or change one.
			kept := func(o string) bool { return o == "--"+option || strings.HasPrefix(o, "--"+option+" -") }
			if !slices.ContainsFunc(currentFlags[name], kept) && !slices.Contains(deletedFlags, name+" --"+option) {
				t.Errorf("starling %s has no option --%s any more", name, option)
			}
		}
	})
}

func rewriteFlagsGolden(t *testing.T, r release.Release) {
	t.Helper()
	var lines []string
	for name, options := range flagsByCommand(t, earlierRelease(t, r).starling) {
		for _, option := range options {
			lines = append(lines, name+" "+option+"\n")
		}
	}
	slices.Sort(lines)
	if err := os.WriteFile(r.Testdata(flagsGoldenFile), []byte(strings.Join(lines, "")), 0o644); err != nil {
		t.Fatal(err)
	}
}

// TestScriptsCoverAllCommands checks that every command is run by a script or explicitly exempt, so
// that new commands are not overlooked.
func TestScriptsCoverAllCommands(t *testing.T) {
	// proctest.Binary has its own build settings, so a plain go test would compile every dependency again.
	must(t, proctest.StatSources())
	currentBinary := filepath.Join(t.TempDir(), "starling")
	if out, err := exec.Command("go", "build", "-C", moduleRoot, "-o", currentBinary, "./cmd/starling").CombinedOutput(); err != nil {
		t.Fatalf("failed to build the server: %v\n%s", err, out)
	}
	var scriptLines []string
	for _, s := range scripts {
		for _, phase := range s.phases {
			scriptLines = append(scriptLines, phase.commandLines...)
		}
	}
	for name := range flagsByCommand(t, currentBinary) {
		// flagsByCommand turns hyphens into spaces
		begins := func(line string) bool { return strings.HasPrefix(strings.ReplaceAll(line, "-", " ")+" ", name+" ") }
		matchesName := func(command string) bool { return strings.ReplaceAll(command, "-", " ") == name }
		if !slices.Contains(commandsWithoutJSON, name) && !slices.ContainsFunc(exemptCommands, matchesName) &&
			!slices.ContainsFunc(scriptLines, begins) {
			t.Errorf("starling %s is not in the script, nor among those that print no JSON or are exempt: see script_test.go", name)
		}
	}
}
