package planted

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/overlay"
)

var (
	onlyBug    = flag.String("bug", "", "test only the bug with this name")
	numRepeats = flag.Int("repeats", 1, "how often TestPrintedCommandRepeatsFailure runs each command")
)

const (
	moduleRoot = "../../.."
	// A search tries this many schedules of a bug's seed or test, and then this many other seeds.
	maxSchedules, maxSeeds = 12, 200
)

// TestPlanted enables one bug at a time, and verifies that its seed fails with the bug and passes without
// it. It covers the bugs that have no scripted test.
func TestPlanted(t *testing.T) {
	long.Test(t)
	wantCaught(t, simBinary, slices.DeleteFunc(slices.Clone(Bugs), func(b Bug) bool { return b.DetectingTest != "" }))
}

// TestPlantedScripted is like TestPlanted, for the bugs that have a scripted test.
func TestPlantedScripted(t *testing.T) {
	long.Test(t)
	wantCaught(t, simBinary, slices.DeleteFunc(slices.Clone(Bugs), func(b Bug) bool { return b.DetectingTest == "" }))
}

// TestPlantedInDynamoDB is like TestPlantedScripted, for the tests of the DynamoDB adapter.
func TestPlantedInDynamoDB(t *testing.T) {
	long.Test(t)
	wantCaught(t, dynamoDBBinary, dynamoDBBugs)
}

func wantCaught(t *testing.T, binary *testBinary, bugs []Bug) {
	for _, b := range bugs {
		if *onlyBug != "" && *onlyBug != b.Name {
			continue
		}
		binary.build(t)
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			if b.DetectingTest != "" {
				binary.wantEvidence(t, b, b.testTrials())
			}
			if b.seed() > 0 {
				binary.wantEvidence(t, b, b.seedTrials())
			}
			if b.ViolatesInvariant {
				binary.wantEvidence(t, b, b.invariantTrials())
			}
		})
	}
}

// wantEvidence finds the first trial that fails with the bug, and verifies that it passes without the bug.
// Any change to the code can change a schedule, so the test passes with a later trial too, and prints it.
func (b *testBinary) wantEvidence(t *testing.T, bug Bug, trials []trial) (output string) {
	t.Helper()
	for i, tr := range trials {
		output = b.run(t, tr, bug.Name)
		finding := tr.finding(t, output, bug.Checker)
		if finding == "" {
			continue
		}
		if control := b.runControl(t, tr); control != "" {
			t.Fatalf("%v fails without the bug:\n%.5000s", tr, control)
		}
		if i > 0 && b.Unavailable == nil {
			long.Notef("bug %s has moved; set %s", bug.Name, tr.fields)
		}
		t.Logf("caught by %v: %.300s\n%s", tr, finding, repeatPattern.FindString(output))
		return output
	}
	t.Fatalf("not caught in %d runs, the first of which is %v: %s", len(trials), trials[0], bug.Description)
	return ""
}

var repeatPattern = regexp.MustCompile(`to repeat the failure: (.*)`)

// TestPrintedCommandRepeatsFailure runs the commands that two failing seeds and a failing script print.
func TestPrintedCommandRepeatsFailure(t *testing.T) {
	long.Test(t)
	if *onlyBug != "" {
		t.Skip("-bug selects one bug")
	}
	simBinary.build(t)
	if simBinary.Unavailable != nil {
		t.Skipf("the simulation cannot replay: %v", simBinary.Unavailable)
	}
	for _, name := range []string{"context-of-unseen", "heal-without-delay", "batch-acks-rejected"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bug := Bugs[slices.IndexFunc(Bugs, func(b Bug) bool { return b.Name == name })]
			trials := bug.testTrials()
			if bug.seed() > 0 {
				trials = bug.seedTrials()
			}
			output := simBinary.wantEvidence(t, bug, trials)
			command, want := repeatPattern.FindStringSubmatch(output)[1], readTrace(t, output)
			for range *numRepeats {
				cmd := exec.CommandContext(t.Context(), "sh", "-c", command)
				cmd.Dir, cmd.Env = moduleRoot, append(os.Environ(), "TMPDIR="+t.TempDir())
				again, err := cmd.CombinedOutput()
				if err == nil {
					t.Fatalf("%s passed:\n%s", command, again)
				}
				if !bytes.Equal(readTrace(t, string(again)), want) {
					t.Fatalf("%s wrote another trace", command)
				}
			}
		})
	}
}

// readTrace reads the trace that a failed test has named.
func readTrace(t *testing.T, output string) []byte {
	t.Helper()
	_, rest, _ := strings.Cut(output, "the trace is in ")
	path, _, _ := strings.Cut(rest, "\n")
	trace, err := os.ReadFile(path)
	if err != nil || len(trace) == 0 {
		t.Fatalf("no trace (%v) in:\n%.5000s", err, output)
	}
	return trace
}

// TestPatchedBuildPurges guards against an edit that disables tombstone GC even when its bug is off. The
// control runs of seeds would not notice that.
func TestPatchedBuildPurges(t *testing.T) {
	long.Test(t)
	if *onlyBug != "" {
		t.Skip("-bug selects one bug")
	}
	simBinary.build(t)
	if failure := simBinary.runControl(t, Bug{DetectingTest: deletesTest}.testTrials()[0]); failure != "" {
		t.Errorf("%s fails with no bug enabled:\n%.5000s", deletesTest, failure)
	}
}

func TestEachBugHasADetector(t *testing.T) {
	for _, b := range Bugs {
		if b.DetectingTest == "" && b.seed() == 0 {
			t.Errorf("%s names neither a test nor a seed", b.Name)
		}
	}
}

// TestEditAnchorsMatchSource verifies that the text that each edit replaces still occurs exactly
// once in the source. It does not compile the result.
func TestEditAnchorsMatchSource(t *testing.T) {
	if _, err := Overlay(filepath.FromSlash(moduleRoot)); err != nil {
		t.Error(err)
	}
}

// TestServerImportsNoPlantedCode verifies that a normal build of the server imports no code for planted
// bugs.
func TestServerImportsNoPlantedCode(t *testing.T) {
	deps, err := exec.Command("go", "list", "-deps", overlay.Module+"/cmd/starling").Output()
	if err != nil {
		t.Fatal(err)
	}
	for dep := range strings.FieldsSeq(string(deps)) {
		if strings.HasPrefix(dep, overlay.Module) && strings.Contains(dep, "planted") {
			t.Errorf("the server depends on %s", dep)
		}
	}
}

var tempDir string // shared by all tests

func TestMain(m *testing.M) {
	flag.Parse()
	if *onlyBug != "" && !slices.ContainsFunc(slices.Concat(Bugs, dynamoDBBugs), func(b Bug) bool { return b.Name == *onlyBug }) {
		fmt.Fprintf(os.Stderr, "-bug: no bug is named %q\n", *onlyBug)
		os.Exit(2)
	}
	os.Exit(func() int {
		var err error
		if tempDir, err = os.MkdirTemp("", "starling-planted-"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer func() { _ = os.RemoveAll(tempDir) }()
		return m.Run()
	}())
}
