package sim

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/starling-db/starling/test/sim/planted"
	"github.com/starling-db/starling/test/sim/replay"
)

var bugFlag = flag.String("bug", "", "run the tests with this planted bug")

func TestMain(m *testing.M) {
	flag.Parse()
	if *numSeedsFlag < 1 || *seedStrideFlag < 1 || *shrinkRunsFlag < 0 {
		fmt.Fprintln(os.Stderr, "-seeds and -every must be positive, and -shrink must not be negative")
		os.Exit(2)
	}
	if *liveTraceFlag {
		LiveTraceOutput = os.Stderr
	}
	if *bugFlag == "" {
		os.Exit(replay.Main(m, nil))
	}
	if err := enableBug(*bugFlag); err != nil {
		fmt.Fprintln(os.Stderr, "-bug:", err)
		os.Exit(2)
	}
	os.Exit(replay.Main(m, planted.Overlay))
}

// enableBug enables a planted bug in the processes that this one starts.
func enableBug(name string) error {
	if !slices.ContainsFunc(planted.Bugs, func(b planted.Bug) bool { return b.Name == name }) {
		return fmt.Errorf("%q is not listed in planted.Bugs", name)
	}
	return os.Setenv(planted.BugVariable, name)
}
