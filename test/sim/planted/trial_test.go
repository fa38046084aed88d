package planted

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/overlay"
	"github.com/starling-db/starling/test/sim/replay/patched"
)

// runTimeout limits one trial. A run that hangs has killDelay more to print its stacks before it is killed.
const runTimeout, killDelay = 10 * time.Minute, 30 * time.Second

// A trial is one run of a seed or a scripted test.
type trial struct {
	test     string
	args     string // separated by spaces
	schedule uint64
	// wantsInvariant makes a violated invariant end the run. Otherwise, a bug disables those checks.
	wantsInvariant bool
	// fields are the fields of Bug that make this the first trial.
	fields string
}

func (tr trial) String() string { return fmt.Sprint(tr.test, " ", tr.args, " -schedule=", tr.schedule) }

// schedulesFrom returns the schedules to try, beginning with the known one.
func schedulesFrom(known uint64) []uint64 {
	all := []uint64{max(known, 1)}
	for s := uint64(1); s <= maxSchedules; s++ {
		if s != all[0] {
			all = append(all, s)
		}
	}
	return all
}

func (b Bug) testTrials() (trials []trial) {
	for _, s := range schedulesFrom(b.TestSchedule) {
		tr := trial{test: b.DetectingTest, schedule: s, fields: fmt.Sprint("TestSchedule: ", s)}
		if tr.test == deletesTest {
			tr.args = "-deletes=200"
		}
		trials = append(trials, tr)
	}
	return trials
}

// seedTrials begins with the known seed, because its faults have led to the bug before.
func (b Bug) seedTrials() (trials []trial) {
	for _, s := range schedulesFrom(b.SeedSchedule) {
		trials = append(trials, b.seedTrial(b.seed(), s))
	}
	for seed := uint64(1); seed <= maxSeeds; seed++ {
		if seed != b.seed() {
			trials = append(trials, b.seedTrial(seed, 1))
		}
	}
	return trials
}

func (b Bug) seedTrial(seed, schedule uint64) trial {
	test, field, args := "TestSeeds", "SwarmSeed", fmt.Sprint("-seeds=1 -first=", seed)
	if b.HealingSeed > 0 {
		test, field = "TestHealingSeeds", "HealingSeed"
	} else if b.RetrySeed > 0 {
		test, field = "TestRetrySeeds", "RetrySeed"
	} else if b.SwarmSeed == 0 {
		field, args = "DetectingSeed", args+" -swarm=false -repair=false"
	}
	return trial{test: test, args: args, schedule: schedule, fields: fmt.Sprintf("%s: %d, SeedSchedule: %d", field, seed, schedule)}
}

func (b Bug) invariantTrials() []trial {
	trials := b.seedTrials()
	for i := range trials {
		trials[i].wantsInvariant = true
	}
	return trials
}

var (
	invariantPattern = regexp.MustCompile(`panic: (` + regexp.QuoteMeta(invariants.MessagePrefix) + `.*)`)
	checkersPattern  = regexp.MustCompile(`violations?, reported by: (.*)`)
	assertionPattern = regexp.MustCompile(`_test\.go:\d+: (.*)`)
	abortPattern     = regexp.MustCompile(`(?m)^(panic: |fatal error: )|\(hung\)|ended without a result`)
)

// finding returns what the trial with this output has caught, or "". If checker is set, a seed counts only
// if that checker has reported a violation. A run that crashes or hangs is no evidence, and fails the test.
func (tr trial) finding(t *testing.T, output, checker string) string {
	t.Helper()
	pattern := assertionPattern
	switch {
	case output == "":
		return ""
	case tr.wantsInvariant:
		pattern = invariantPattern
	case abortPattern.MatchString(output):
		t.Fatalf("%v did not finish:\n%.5000s", tr, output)
	case strings.Contains(tr.args, "-seeds="):
		checkers := checkersPattern.FindStringSubmatch(output)
		if checkers == nil || checker != "" && !slices.Contains(strings.Split(checkers[1], ", "), checker) {
			return ""
		}
	}
	if match := pattern.FindStringSubmatch(output); match != nil {
		return match[1]
	}
	return ""
}

// testBinary holds the tests of a package, compiled with all bugs planted.
type testBinary struct {
	dir string // the package's directory, relative to the module root
	patched.Binary
	// controls holds a function for each trial, which runs it once without a bug.
	controls sync.Map
}

var simBinary, dynamoDBBinary = &testBinary{dir: "test/sim"}, &testBinary{dir: "node/dynamodb"}

// build compiles the binary, unless an earlier call has. Parallel tests must not call it.
func (b *testBinary) build(t *testing.T) {
	t.Helper()
	if b.Path != "" {
		return
	}
	tools, err := overlay.FindToolchain()
	if err != nil {
		t.Fatal(err)
	}
	files, err := Overlay(tools.ModuleRoot())
	if err != nil {
		t.Fatal(err)
	}
	if b.Binary, err = patched.Build(tools, overlay.Module+"/"+b.dir, tempDir, files); err != nil {
		t.Fatal(err)
	}
	if b.Unavailable != nil {
		long.Notef("the planted bugs cannot replay, and run on the ordinary runtime: %v", b.Unavailable)
	}
}

// run runs a trial with a bug enabled. It returns the output if the run fails, and "" if it passes.
func (b *testBinary) run(t *testing.T, tr trial, bug string) (failure string) {
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout+killDelay)
	defer cancel()
	pattern := "^" + strings.ReplaceAll(tr.test, "/", "$/^") + "$" // each level is matched separately
	cmd := exec.CommandContext(ctx, b.Path, "-test.run", pattern, "-test.failfast", "-test.timeout", runTimeout.String())
	cmd.Args = append(cmd.Args, strings.Fields(tr.args)...)
	if b.Unavailable == nil {
		cmd.Args = append(cmd.Args, fmt.Sprint("-schedule=", tr.schedule))
	}
	if b == simBinary && bug != "" {
		cmd.Args = append(cmd.Args, "-bug="+bug) // for the command that a failure prints
	}
	cmd.Dir = filepath.Join(moduleRoot, b.dir)
	cmd.Env = append(os.Environ(), BugVariable+"="+bug, "TMPDIR="+t.TempDir())
	if tr.wantsInvariant {
		cmd.Env = append(cmd.Env, "STARLING_PLANTED_INVARIANTS=1")
	}
	out, err := cmd.CombinedOutput()
	if err == nil {
		return ""
	}
	return fmt.Sprintf("%s%v", out, err)
}

// runControl is like run with no bug enabled. Bugs that share a trial share that run.
func (b *testBinary) runControl(t *testing.T, tr trial) (failure string) {
	once, _ := b.controls.LoadOrStore(tr.String(), sync.OnceValue(func() string { return b.run(t, tr, "") }))
	return once.(func() string)()
}
