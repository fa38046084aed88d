//go:build unix

package compat

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

var rewrite = flag.Bool("rewrite", false, "regenerate testdata with the earlier releases")

// TestJSONOutputIsCompatible runs each script once with the current binary, and compares the output
// with that of every release. Fields may be added, but none may be removed or change its type.
func TestJSONOutputIsCompatible(t *testing.T) {
	long.Test(t)
	t.Parallel()
	currentBinary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range scripts {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			var current []lineResult
			if !*rewrite {
				current = s.execute(t, currentBinary)
			}
			for _, r := range s.releases {
				t.Run(r.Name, func(t *testing.T) {
					if file := r.Testdata(s.name + ".txt"); *rewrite {
						rewriteOutput(t, s, r, file)
					} else {
						compareOutput(t, file, current)
					}
				})
			}
		})
	}
}

func compareOutput(t *testing.T, outputFile string, current []lineResult) {
	golden, err := readGoldenOutput(outputFile)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(golden, current, func(a, b lineResult) bool { return a.line == b.line }) {
		t.Fatalf("%s does not match the script; regenerate it with -rewrite", outputFile)
	}
	for i, got := range current {
		want := golden[i]
		if got.code != want.code {
			t.Errorf("starling %s: exit code %d, want %d", got.line, got.code, want.code)
		}
		for _, fault := range want.stdout.breakingChanges(got.stdout) {
			t.Errorf("starling %s: %s", got.line, fault)
		}
		for _, fault := range want.stderr.breakingChanges(got.stderr) {
			t.Errorf("starling %s: on stderr: %s", got.line, fault)
		}
	}
}

// rewriteOutput regenerates a golden file by running the script with release r. If r lacks a
// command or a flag, the current binary's output is recorded as the baseline for later releases.
func rewriteOutput(t *testing.T, s script, r release.Release, outputFile string) {
	t.Helper()
	all := commonOutputOfRuns(t, s, earlierRelease(t, r).starling)
	const exitUsage = 2
	if slices.ContainsFunc(all, func(p lineResult) bool { return p.code == exitUsage }) {
		currentBinary, err := proctest.Binary()
		if err != nil {
			t.Fatal(err)
		}
		for i, p := range commonOutputOfRuns(t, s, currentBinary) {
			if all[i].code == exitUsage {
				all[i] = p
			}
		}
	}
	var b strings.Builder
	for _, p := range all {
		fmt.Fprintf(&b, "$ starling %s\nexit %d\n%sstderr\n%s\n", p.line, p.code, p.stdout, p.stderr)
	}
	if err := os.WriteFile(outputFile, []byte(b.String()), 0o644); err != nil {
		t.Fatal(err)
	}
}

// commonOutputOfRuns runs the script on three clusters in sequence, and returns the output common to all.
func commonOutputOfRuns(t *testing.T, s script, binary string) (all []lineResult) {
	t.Helper()
	for i := range 3 {
		t.Run(fmt.Sprint("take ", i+1), func(t *testing.T) {
			for j, p := range s.execute(t, binary) {
				if i == 0 {
					all = append(all, p)
				} else if p.code != all[j].code {
					t.Errorf("starling %s: exit codes %d and %d", p.line, p.code, all[j].code)
				}
				all[j].stdout, all[j].stderr = intersectShapes(all[j].stdout, p.stdout), intersectShapes(all[j].stderr, p.stderr)
			}
		})
	}
	if t.Failed() {
		t.FailNow()
	}
	return all
}

// readGoldenOutput parses a golden file written by rewriteOutput.
func readGoldenOutput(outputFile string) (all []lineResult, err error) {
	text, err := os.ReadFile(outputFile)
	if err != nil {
		return nil, err
	}
	for section := range strings.SplitSeq(strings.TrimSuffix(string(text), "\n\n"), "\n\n") {
		lines := strings.Split(section, "\n")
		p := lineResult{line: strings.TrimPrefix(lines[0], "$ starling "), stdout: jsonShape{}, stderr: jsonShape{}}
		if _, err := fmt.Sscanf(lines[1], "exit %d", &p.code); err != nil {
			return nil, fmt.Errorf("%s: %s: %w", outputFile, lines[0], err)
		}
		to := p.stdout
		for _, line := range lines[2:] {
			if line == "stderr" {
				to = p.stderr
			} else if err := to.parseLine(line); err != nil {
				return nil, fmt.Errorf("%s: %s: %w", outputFile, lines[0], err)
			}
		}
		all = append(all, p)
	}
	return all, nil
}
