//go:build unix

package proctest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

var (
	devReadyPattern     = regexp.MustCompile(`Ready after ([0-9.]+ s)`)
	devFirstAddrPattern = regexp.MustCompile(`(?m)^n1 +([0-9.:]+) `)
	devAPIAddrPattern   = regexp.MustCompile(`HTTP API: http://([0-9.:]+)/`)
)

// devStart keeps parallel tests from competing for the same free ports.
var devStart sync.Mutex

// Dev describes a running `starling dev`.
type Dev struct {
	Binary, ClientAddr, APIAddr string
}

// StartDev starts `starling dev` in a new directory. When the test ends, it must shut down cleanly.
func StartDev(t *testing.T, flags ...string) Dev {
	t.Helper()
	binary, err := Binary()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	dev := &spawn.Process{
		Name: "dev", Binary: binary, Args: append([]string{"dev"}, flags...), Env: spawn.ServerEnviron(),
		BeforeStart: func(cmd *exec.Cmd) error {
			cmd.Dir = dir
			return nil
		},
	}
	t.Cleanup(dev.Kill)
	devStart.Lock()
	defer devStart.Unlock()
	for taken := true; taken; taken = exitedOnPortConflict(t, dev) {
		dev.LogFile = filepath.Join(t.TempDir(), "log") // without the previous attempt's error
		if err := dev.Start(); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if err := dev.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
		if code, err := dev.Wait(WaitTimeout); err != nil || code != 0 {
			t.Errorf("dev exited with code %d, %v: %s", code, err, dev.ReadLog())
		}
	})
	return Dev{
		Binary:     binary,
		ClientAddr: devFirstAddrPattern.FindStringSubmatch(dev.ReadLog())[1],
		APIAddr:    devAPIAddrPattern.FindStringSubmatch(dev.ReadLog())[1],
	}
}

// exitedOnPortConflict waits until dev is ready or has exited. It reports whether dev exited
// because another process bound one of its ports first.
func exitedOnPortConflict(t *testing.T, dev *spawn.Process) bool {
	t.Helper()
	for end := time.Now().Add(WaitTimeout); !devReadyPattern.MatchString(dev.ReadLog()); time.Sleep(5 * time.Millisecond) {
		switch {
		case !dev.Running() && strings.Contains(dev.ReadLog(), syscall.EADDRINUSE.Error()):
			return true
		case !dev.Running() || time.Now().After(end):
			t.Fatalf("dev is not ready: %s", dev.ReadLog())
		}
	}
	return false
}
