package servercmd

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// crashEnv is the environment variable that makes the test binary run a server and crash. Its value
// selects the kind of crash.
const crashEnv = "CRASH_BY"

func TestMain(m *testing.M) {
	if kind := os.Getenv(crashEnv); kind != "" {
		runCrashingServer(kind)
	}
	os.Exit(m.Run())
}

// runCrashingServer runs the server command in the working directory and crashes once it is ready.
func runCrashingServer(kind string) {
	logs, logWriter := io.Pipe()
	go func() {
		var seen []byte
		for buf := make([]byte, 4096); !bytes.Contains(seen, []byte("msg=ready")); {
			n, _ := logs.Read(buf)
			seen = append(seen, buf[:n]...)
		}
		dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
		fmt.Printf("dumpable=%d %v\n", dumpable, err)
		crashBy(kind)
	}()
	cmd := New(&cmdenv.Env{Streams: cmdenv.Streams{Err: logWriter, Environ: os.Environ()}})
	cmd.SetArgs([]string{
		"--name=a", "--dir=.", "--bootstrap-expect=1", "--client-addr=127.0.0.1:0", "--peer-addr=127.0.0.1:0",
		"--gossip-addr=127.0.0.1:0", "--http-addr=127.0.0.1:0",
	})
	fmt.Println(cmd.Execute())
	os.Exit(1)
}

func crashBy(kind string) {
	// Keep the case with GOTRACEBACK=crash from writing a core file.
	_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{})
	switch kind {
	case "panic":
		panic("planted panic")
	case "fatal":
		new(sync.Mutex).Unlock()
	default:
		_ = syscall.Kill(os.Getpid(), unix.SignalNum(kind))
	}
	time.Sleep(time.Minute)
	os.Exit(1)
}

func hasRaceDetector() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// TestCrashAbortsAndIsLoggedOnce checks that each kind of crash ends the server with a signal
// instead of exit code 2, and that the next start logs only the failing stack, once.
func TestCrashAbortsAndIsLoggedOnce(t *testing.T) {
	for _, c := range []struct{ kind, gotraceback, dumpable, logged string }{
		{"panic", "", "dumpable=0", "servercmd.crashBy"},
		{"panic", "crash", "dumpable=1", "panic: planted panic"},
		{"fatal", "single", "dumpable=0", "servercmd.crashBy"},
		{"SIGABRT", "", "dumpable=0", "SIGABRT"},
		{"SIGQUIT", "", "dumpable=0", "SIGQUIT"},
	} {
		t.Run(c.kind+"/"+c.gotraceback, func(t *testing.T) {
			t.Parallel()
			if strings.HasPrefix(c.kind, "SIG") && hasRaceDetector() {
				t.Skip("Go's traceback crashes if the signal interrupts the race detector's C code")
			}
			self, err := os.Executable()
			if err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), self)
			cmd.Dir, cmd.Env = t.TempDir(), []string{crashEnv + "=" + c.kind, "GOTRACEBACK=" + c.gotraceback}
			out, err := cmd.CombinedOutput()
			if cmd.ProcessState == nil || cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGABRT {
				t.Fatalf("the server ended with %v, want SIGABRT:\n%.2000s", err, out)
			}
			if !bytes.Contains(out, []byte(c.dumpable)) {
				t.Errorf("want %s:\n%.200s", c.dumpable, out)
			}
			report, err := os.ReadFile(filepath.Join(cmd.Dir, crashFile))
			if err != nil {
				t.Fatal(err)
			}
			var log strings.Builder
			for range 2 {
				if err := recordCrashes(cmd.Dir, slog.New(slog.NewTextHandler(&log, nil))); err != nil {
					t.Fatal(err)
				}
			}
			if kept, err := os.ReadFile(filepath.Join(cmd.Dir, previousCrashFile)); !bytes.Equal(kept, report) {
				t.Errorf("kept %d of the report's %d bytes: %v", len(kept), len(report), err)
			}
			text := log.String()
			if strings.Count(text, "\n") != 1 || strings.Count(text, " gp=") != 1 || !strings.Contains(text, c.logged) {
				t.Errorf("want one line with one goroutine and %q, got:\n%s", c.logged, text)
			}
		})
	}
}
