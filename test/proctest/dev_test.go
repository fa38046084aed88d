//go:build unix

package proctest

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
)

var devStartsFlag = flag.Int("dev-starts", 3, "how often TestDevOnBusyMachine starts starling dev")

// burnEnv is the environment variable that, if set to 1, turns the test binary into a busy loop.
const burnEnv = "STARLING_PROCTEST_BURN"

// burnCPU keeps one processor busy until the process is killed.
func burnCPU() {
	var sum [sha256.Size]byte
	for {
		sum = sha256.Sum256(sum[:])
	}
}

// saturateCPUs runs two busy-looping processes per CPU until the test ends.
func saturateCPUs(t *testing.T) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 * runtime.NumCPU() {
		p := &spawn.Process{
			Name: fmt.Sprint("load-", i), Binary: self, Env: append(os.Environ(), burnEnv+"=1"), LogFile: filepath.Join(t.TempDir(), "log"),
		}
		if err := p.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
	}
}

// TestDevOnBusyMachine repeatedly starts `starling dev` on a busy machine. Each cluster must accept a
// put as soon as dev reports that it is ready.
func TestDevOnBusyMachine(t *testing.T) {
	long.Test(t)
	binary, err := Binary()
	if err != nil {
		t.Fatal(err)
	}
	saturateCPUs(t)
	for i := 0; i < *devStartsFlag; {
		dev := &spawn.Process{
			Name: "dev", Binary: binary, Args: []string{"dev", "--ephemeral"}, Env: spawn.ServerEnviron(),
			LogFile: filepath.Join(t.TempDir(), fmt.Sprintf("dev-%d.log", i)),
		}
		if err := dev.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(dev.Kill)
		if exitedOnPortConflict(t, dev) {
			continue
		}
		i++
		put := exec.Command(binary, "put",
			"--addr", devFirstAddrPattern.FindStringSubmatch(dev.ReadLog())[1], "greeting", "hello")
		put.Env = dev.Env
		if out, err := put.CombinedOutput(); err != nil {
			t.Errorf("start %d: a put right after dev was ready: %v: %s\n%s", i, err, out, dev.ReadLog())
		}
		t.Logf("start %d: ready after %s", i, devReadyPattern.FindStringSubmatch(dev.ReadLog())[1])
		if err := dev.Signal(syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
		if code, err := dev.Wait(WaitTimeout); err != nil || code != 0 {
			t.Fatalf("start %d: dev ended with exit code %d, %v: %s", i, code, err, dev.ReadLog())
		}
	}
}
