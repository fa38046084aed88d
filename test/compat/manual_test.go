//go:build unix

package compat

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// optionsFile has a line for each option of each command of a release.
const optionsFile = "options.txt"

// option is how a page of the manual begins to explain one: its short name, if it has one, and its long one.
var option = regexp.MustCompile(`(?m)^(?:\\fB(-\w)\\fP, )?\\fB(--[\w-]+)\\fP`)

// manual has the options of each command of a binary that has no others below it.
func manual(t *testing.T, binary string) map[string][]string {
	t.Helper()
	dir := t.TempDir()
	if got := command(t, binary, "", "man", dir); got.code != 0 {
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
		// A longer page name may also belong to a sibling, such as revoke-token next to revoke.
		if slices.ContainsFunc(pages, func(other string) bool { return strings.HasPrefix(other, stem+"-") }) &&
			strings.Contains(command(t, binary, "", strings.Fields(name+" --help")...).stdout, name+" [command]") {
			continue
		}
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		all[name] = nil
		for _, found := range option.FindAllStringSubmatch(string(text), -1) {
			all[name] = append(all[name], strings.TrimSpace(found[2]+" "+found[1]))
		}
	}
	return all
}

// TestOptions looks for every command and option of the earlier releases. The options of the server are its settings, too: in its
// environment and its file they have the same names.
func TestOptions(t *testing.T) {
	long.Test(t)
	present, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	now := manual(t, present)
	release.Each(t, func(t *testing.T, r release.Release) {
		if *rewrite {
			rewriteOptions(t, r)
		}
		golden, err := os.ReadFile(r.Testdata(optionsFile))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(golden)) {
			name, option, _ := strings.Cut(strings.TrimSpace(line), " --")
			// An option may gain a short name, but must not lose or change one.
			kept := func(o string) bool { return o == "--"+option || strings.HasPrefix(o, "--"+option+" -") }
			if !slices.ContainsFunc(now[name], kept) {
				t.Errorf("starling %s has no option --%s any more", name, option)
			}
		}
	})
}

func rewriteOptions(t *testing.T, r release.Release) {
	t.Helper()
	var lines []string
	for name, options := range manual(t, earlierRelease(t, r).starling) {
		for _, option := range options {
			lines = append(lines, name+" "+option+"\n")
		}
	}
	slices.Sort(lines)
	if err := os.WriteFile(r.Testdata(optionsFile), []byte(strings.Join(lines, "")), 0o644); err != nil {
		t.Fatal(err)
	}
}

// TestEveryCommandIsPlayed sees to it that commands which are new get into the script.
func TestEveryCommandIsPlayed(t *testing.T) {
	present, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	var played []string
	for _, s := range scripts {
		for _, act := range s.acts {
			played = append(played, act.lines...)
		}
	}
	for name := range manual(t, present) {
		begins := func(line string) bool { return line == name || strings.HasPrefix(line, name+" ") }
		isUnplayed := func(command string) bool { return strings.ReplaceAll(command, "-", " ") == name } // as the names of pages have it
		if !slices.Contains(quiet, name) && !slices.ContainsFunc(unplayed, isUnplayed) && !slices.ContainsFunc(played, begins) {
			t.Errorf("starling %s is not in the script, nor among those that print no JSON or are exempt: see script_test.go", name)
		}
	}
}
