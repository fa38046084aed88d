package planted

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/invariants"
	"github.com/starling-db/starling/test/long"
)

var (
	onlyBug            = flag.String("bug", "", "test only the bug with this name")
	detectionRateSeeds = flag.Int("count-seeds", 0,
		"run this many seeds for each bug and print a table of detection rates")
)

const (
	moduleRoot = "../../.."
	// maxSeeds is the number of seeds within which a bug must be detected.
	maxSeeds = 200
	// seedsPerRun is a number of seeds that fits into runTimeout.
	seedsPerRun = 20
	// maxAttempts limits the runs of the seed or test that is known to detect a bug. The Go scheduler
	// is not seeded, so some bugs are detected in only two of five runs.
	maxAttempts = 40
	// runTimeout limits one run of the simulation. A run that hangs has killDelay more to print its
	// stacks before it is killed.
	runTimeout = 5 * time.Minute
	killDelay  = 30 * time.Second
)

// TestPlanted builds test/sim with the overlay, enables one bug at a time, and verifies that the
// simulation detects it. It covers the bugs that only random schedules detect.
func TestPlanted(t *testing.T) {
	long.Test(t)
	if *detectionRateSeeds > 0 {
		printDetectionRates(t, buildSimBinary(t))
		return
	}
	wantCaught(t, buildSimBinary(t), unscriptedBugs)
}

// TestPlantedScripted is like TestPlanted, for the bugs that have a scripted test.
func TestPlantedScripted(t *testing.T) {
	long.Test(t)
	if *detectionRateSeeds > 0 {
		t.Skip("TestPlanted prints the detection rates of all bugs")
	}
	wantCaught(t, buildSimBinary(t), scriptedBugs)
}

var scriptedBugs, unscriptedBugs = func() (scripted, unscripted []Bug) {
	for _, b := range Bugs {
		if b.DetectingTest != "" {
			scripted = append(scripted, b)
		} else {
			unscripted = append(unscripted, b)
		}
	}
	return scripted, unscripted
}()

func wantCaught(t *testing.T, binary testBinary, bugs []Bug) {
	for _, b := range bugs {
		if *onlyBug != "" && *onlyBug != b.Name {
			continue
		}
		t.Run(b.Name, func(t *testing.T) {
			if b.DetectingTest != "" {
				wantCaughtByTest(t, binary, b)
			}
			if b.seed() > 0 {
				wantCaughtBySeeds(t, binary, b)
			}
			if b.ViolatesInvariant {
				wantCaughtByInvariant(t, binary, b)
			}
		})
	}
}

// wantCaughtByTest verifies that the bug fails a test that passes without the bug.
func wantCaughtByTest(t *testing.T, binary testBinary, b Bug) {
	if !binary.passesWithoutBug[b.DetectingTest] {
		if failure := runTest(t, binary, b.DetectingTest, ""); failure != "" {
			t.Fatalf("%s fails with no bug enabled: %s", b.DetectingTest, failure)
		}
		binary.passesWithoutBug[b.DetectingTest] = true
	}
	for range maxAttempts {
		if failure := runTest(t, binary, b.DetectingTest, b.Name); failure != "" {
			t.Logf("caught by %s: %s", b.DetectingTest, failure)
			return
		}
	}
	t.Errorf("not caught by %s: %s", b.DetectingTest, b.Description)
}

func wantCaughtBySeeds(t *testing.T, binary testBinary, b Bug) {
	var d detection
	for attempt := 0; d.seed == 0 && attempt < maxAttempts; attempt++ {
		d = runSeeds(t, binary, b, b.seed(), 1)
	}
	for first := uint64(1); d.seed == 0 && first <= maxSeeds; first += seedsPerRun {
		d = runSeeds(t, binary, b, first, seedsPerRun)
	}
	if d.seed == 0 {
		t.Fatalf("not caught in %d seeds: %s", maxSeeds, b.Description)
	}
	t.Logf("caught by %v", d)
}

func wantCaughtByInvariant(t *testing.T, binary testBinary, b Bug) {
	t.Setenv("STARLING_PLANTED_INVARIANTS", "1")
	for range maxAttempts {
		out, err := seedsOutput(binary, b, b.DetectingSeed, 1)
		if err != nil && strings.Contains(string(out), "panic: "+invariants.MessagePrefix) {
			return
		}
	}
	t.Errorf("not caught by an invariant check: %s", b.Description)
}

func TestEachBugHasADetector(t *testing.T) {
	for _, b := range Bugs {
		if b.DetectingTest == "" && b.seed() == 0 {
			t.Errorf("%s names neither a test nor a seed", b.Name)
		}
	}
}

// TestNothingPlanted verifies that the patched simulation passes when no bug is enabled.
func TestNothingPlanted(t *testing.T) {
	long.Test(t)
	if d := runSeeds(t, buildSimBinary(t), Bug{}, 1, 3); d.seed > 0 {
		t.Errorf("violation with no bug enabled: %v", d)
	}
	wantSwarmSeedsPass(t, unscriptedBugs)
	// A seed passes even if nothing is ever purged.
	if failure := runTest(t, buildSimBinary(t), deletesTest, ""); failure != "" {
		t.Errorf("%s fails with no bug enabled: %s", deletesTest, failure)
	}
}

// TestNothingPlantedScripted is like TestNothingPlanted, for the seeds of TestPlantedScripted.
func TestNothingPlantedScripted(t *testing.T) {
	long.Test(t)
	wantSwarmSeedsPass(t, scriptedBugs)
}

// wantSwarmSeedsPass runs the swarm seeds of the bugs with no bug enabled.
func wantSwarmSeedsPass(t *testing.T, bugs []Bug) {
	checked := map[uint64]bool{0: true}
	for _, b := range bugs {
		if checked[b.SwarmSeed] {
			continue
		}
		checked[b.SwarmSeed] = true
		if d := runSeeds(t, buildSimBinary(t), Bug{SwarmSeed: b.SwarmSeed}, b.SwarmSeed, 1); d.seed > 0 {
			t.Errorf("violation with no bug enabled: %v", d)
		}
	}
}

// TestPlantedInDynamoDB is like TestPlantedScripted, for the tests of the DynamoDB adapter.
func TestPlantedInDynamoDB(t *testing.T) {
	long.Test(t)
	wantCaught(t, buildTests(t, "node/dynamodb"), dynamoDBBugs)
}

// TestEditAnchorsMatchSource verifies that the text that each edit replaces still occurs exactly
// once in the source. It does not compile the result.
func TestEditAnchorsMatchSource(t *testing.T) {
	if _, err := writeOverlay(); err != nil {
		t.Error(err)
	}
}

// TestServerImportsNoPlantedCode verifies that a normal build of the server imports no code for planted
// bugs.
func TestServerImportsNoPlantedCode(t *testing.T) {
	deps, err := exec.Command("go", "list", "-deps", module+"/cmd/starling").Output()
	if err != nil {
		t.Fatal(err)
	}
	for dep := range strings.FieldsSeq(string(deps)) {
		if strings.HasPrefix(dep, module) && strings.Contains(dep, "planted") {
			t.Errorf("the server depends on %s", dep)
		}
	}
}

// testBinary holds the tests of a package, compiled with all bugs planted.
type testBinary struct {
	path string
	// dir is the package's directory, in which the tests find their testdata.
	dir string
	// passesWithoutBug has the names of the tests that have passed with no bug enabled.
	passesWithoutBug map[string]bool
}

// command returns a command that runs the tests that match the pattern, with the given bug enabled.
func (b testBinary) command(ctx context.Context, pattern, bug string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.path, "-test.run", pattern, "-test.timeout", runTimeout.String())
	cmd.Args = append(cmd.Args, args...)
	cmd.Dir, cmd.Env = b.dir, append(os.Environ(), "STARLING_PLANTED_BUG="+bug)
	return cmd
}

var cachedBinary testBinary // set by the first call to buildSimBinary

// buildSimBinary compiles the simulation with all bugs planted.
func buildSimBinary(t *testing.T) testBinary {
	t.Helper()
	if cachedBinary.path == "" {
		cachedBinary = buildTests(t, "test/sim")
	}
	return cachedBinary
}

// buildTests compiles the tests of a package with the overlay.
func buildTests(t *testing.T, dir string) testBinary {
	t.Helper()
	overlayPath, err := writeOverlay()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(tempDir, filepath.Base(dir)+".test")
	cmd := exec.Command("go", "test", "-c", "-vet=off", "-tags", invariants.BuildTag,
		"-overlay", overlayPath, "-o", path, module+"/"+dir)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // share the build cache with other tests
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("failed to build %s with the overlay: %v\n%s", dir, err, out)
	}
	return testBinary{path: path, dir: filepath.Join(moduleRoot, dir), passesWithoutBug: map[string]bool{}}
}

// writeOverlay calls Overlay for this module.
func writeOverlay() (string, error) {
	root, err := filepath.Abs(moduleRoot)
	if err != nil {
		return "", err
	}
	return Overlay(root, tempDir)
}

var tempDir string // shared by all tests

func TestMain(m *testing.M) {
	flag.Parse()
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

// detection is a violation that the simulation reported.
type detection struct {
	seed    uint64
	checker string
	message string
}

func (d detection) String() string {
	return fmt.Sprintf("seed %d, %s: %.300s", d.seed, d.checker, d.message)
}

var detectionPattern = regexp.MustCompile(`(?m)^caught: seed (\d+): (\w+):(.*)$`)

// seedsOutput runs consecutive seeds until one detects the bug, and returns the simulation's output.
func seedsOutput(binary testBinary, b Bug, first uint64, seeds int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout+killDelay)
	defer cancel()
	test := "^TestSeeds$"
	if b.HealingSeed > 0 {
		test = "^TestHealingSeeds$"
	}
	cmd := binary.command(ctx, test, b.Name,
		"-until", "-checker", b.Checker, "-first", strconv.FormatUint(first, 10), "-seeds", strconv.Itoa(seeds))
	if b.SwarmSeed == 0 {
		cmd.Args = append(cmd.Args, "-swarm=false", "-repair=false")
	}
	return cmd.CombinedOutput()
}

// runSeeds returns the first detection in consecutive seeds, or the zero detection if there is none.
func runSeeds(t *testing.T, binary testBinary, b Bug, first uint64, seeds int) detection {
	t.Helper()
	out, err := seedsOutput(binary, b, first, seeds)
	match := detectionPattern.FindStringSubmatch(string(out))
	switch {
	case match != nil:
		seed, _ := strconv.ParseUint(match[1], 10, 64) // the pattern matches only digits
		return detection{seed, match[2], match[3]}
	case strings.Contains(string(out), "not caught:"):
		return detection{}
	default:
		t.Fatalf("simulation failed with bug %q: %v\n%.5000s", b.Name, err, out)
		return detection{}
	}
}

var failurePattern = regexp.MustCompile(`(?m)_test\.go:\d+: (.*)$`)

// runTest runs one simulation test with bug enabled. It returns the first failure message, or "" if
// the test passes.
func runTest(t *testing.T, binary testBinary, test, bug string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout+killDelay)
	defer cancel()
	pattern := "^" + strings.ReplaceAll(test, "/", "$/^") + "$" // each level is matched separately
	cmd := binary.command(ctx, pattern, bug, "-test.failfast")
	if binary.path == cachedBinary.path { // only the simulation has this flag
		cmd.Args = append(cmd.Args, "-deletes", "200")
	}
	out, err := cmd.CombinedOutput()
	match := failurePattern.FindStringSubmatch(string(out))
	if (err == nil) != (match == nil) {
		t.Fatalf("%s with %q: %v\n%.5000s", test, bug, err, out)
	}
	if match == nil {
		return ""
	}
	return match[1]
}

// printDetectionRates runs the same seeds for each bug that TestSeeds must detect, and prints a
// Markdown table of the results.
func printDetectionRates(t *testing.T, binary testBinary) {
	fmt.Printf("| Bug | Description | First seed | Detections in %d seeds | Caught by |\n", *detectionRateSeeds)
	fmt.Println("| --- | --- | --- | --- | --- |")
	for _, b := range Bugs {
		if b.seed() == 0 || *onlyBug != "" && *onlyBug != b.Name {
			continue
		}
		var first detection
		n := 0
		checkers := map[string]int{}
		for next := uint64(1); next <= uint64(*detectionRateSeeds); {
			d := runSeeds(t, binary, b, next, int(uint64(*detectionRateSeeds)-next+1))
			if d.seed == 0 {
				break
			}
			if n == 0 {
				first = d
			}
			n++
			checkers[d.checker]++
			next = d.seed + 1
		}
		fmt.Printf("| `%s` | %s | %d | %d | %s |\n", b.Name, b.Description, first.seed, n, rankCheckers(checkers))
	}
}

// rankCheckers lists the checkers in descending order of detections.
func rankCheckers(checkers map[string]int) string {
	var out []string
	for len(checkers) > 0 {
		best := ""
		for c, n := range checkers {
			if best == "" || n > checkers[best] || n == checkers[best] && c < best {
				best = c
			}
		}
		out = append(out, best)
		delete(checkers, best)
	}
	return strings.Join(out, ", ")
}
