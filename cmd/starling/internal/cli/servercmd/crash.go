package servercmd

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
)

const (
	// crashFile is the file in the data directory that receives a copy of the runtime's crash report.
	crashFile = "crash.txt"
	// previousCrashFile is the name to which the next start renames crashFile after a crash, so
	// that the complete report is preserved.
	previousCrashFile = "crash.previous.txt"
	// maxLoggedCrashBytes limits how much of a crash report is logged when the node restarts.
	maxLoggedCrashBytes = 8 << 10
)

// abortOnCrash makes a panic, a fatal error or a fatal signal end the process with SIGABRT. By
// default, the Go runtime exits with code 2. Starling uses that code for invalid settings, so
// systemd would not restart the node.
//
// A core dump would contain items and private keys, so abortOnCrash also disables core dumps,
// unless gotraceback (the value of GOTRACEBACK) is "crash". An error means only that core dumps
// could not be disabled.
func abortOnCrash(gotraceback string) error {
	debug.SetTraceback("crash")
	if gotraceback == "crash" {
		return nil
	}
	return disableCoreDumps()
}

// recordCrashes makes the Go runtime copy any crash report to crashFile in dir, the data directory.
// If the previous run left a report there, recordCrashes first logs the stack of the goroutine that
// crashed. The caller must hold the lock on the data directory.
//
// The copy is needed because the runtime prints the crashing goroutine first, and then all others.
// On a busy node that is thousands of lines, so log rotation can discard the important stack.
func recordCrashes(dir string, log *slog.Logger) error {
	path := filepath.Join(dir, crashFile)
	report, err := readCrashReport(path)
	if err != nil {
		return err
	}
	if report != "" {
		previous := filepath.Join(dir, previousCrashFile)
		log.Error("the previous run of this node crashed", "report", previous, "stack", failingStack(report))
		if err := os.Rename(path, previous); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(debug.SetCrashOutput(file, debug.CrashOptions{}), file.Close())
}

// readCrashReport returns the start of the report at path, or "" if there is none.
func readCrashReport(path string) (string, error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	report, err := io.ReadAll(io.LimitReader(file, maxLoggedCrashBytes))
	return string(report), errors.Join(err, file.Close())
}

// failingStack returns a crash report up to the end of its first goroutine, which is the failing one.
func failingStack(report string) string {
	if start := strings.Index(report, "\ngoroutine "); start >= 0 {
		if length := strings.Index(report[start:], "\n\n"); length >= 0 {
			report = report[:start+length]
		}
	}
	return strings.TrimSpace(report)
}
