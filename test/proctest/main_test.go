//go:build unix

package proctest

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"
)

var (
	downtimeFlag = flag.Duration("away", 8*time.Second, "how long the tests keep killed and stopped nodes away")
	soakFlag     = flag.Duration("soak", 0, "how long TestSoak runs; 0: not at all")
)

// exitLeak is the exit code used when the soak test detects a leak.
const exitLeak = 9

// soakLeaked is set by TestSoak.
var soakLeaked bool

func TestMain(m *testing.M) {
	if os.Getenv(burnEnv) == "1" {
		burnCPU()
	}
	code := m.Run()
	if err := RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	if soakLeaked {
		code = exitLeak
	}
	os.Exit(code)
}
