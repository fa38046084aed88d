package telemetry

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/config"
)

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Rotation keeps each file within the size limit, retains the newest files and duplicates no line.
func TestRotationKeepsNewestFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	const maxBytes, maxBackups, lines = 100, 3, 100
	for i := range lines { // reopen for every line to simulate restarts
		r, err := openRotatingFile(path, maxBytes, maxBackups)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := fmt.Fprintf(r, "line %02d\n", i); err != nil {
			t.Fatal(err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	}
	var all, want string
	for _, end := range []string{".3", ".2", ".1", ""} {
		text := readFile(t, path+end)
		if len(text) > maxBytes {
			t.Errorf("audit%s has %d bytes", end, len(text))
		}
		all += text
	}
	for i := lines - strings.Count(all, "\n"); i < lines; i++ {
		want += fmt.Sprintf("line %02d\n", i)
	}
	if len(all) <= maxBackups*maxBytes*9/10 || all != want {
		t.Errorf("the files have\n%s\nwant\n%s", all, want)
	}
	if _, err := os.Stat(path + ".4"); err == nil {
		t.Error("a fourth old file was kept")
	}
}

func openTestAudit(t *testing.T, path string, log *slog.Logger) *AuditLog {
	t.Helper()
	c := config.Default()
	c.Name, c.AuditLog, c.LogLevel = "n1", path, slog.LevelError
	a, err := OpenAuditLog(c, log)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// The audit log writes JSON lines at any log level, and continues in a new file after external
// rotation.
func TestAuditLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	for _, event := range []string{"one", "two"} {
		a := openTestAudit(t, path, slog.New(slog.DiscardHandler))
		if event == "two" {
			if err := os.Rename(path, path+".taken"); err != nil {
				t.Fatal(err)
			}
			a.Reopen()
		}
		a.Info("audit", "event", event)
		if err := a.Close(); err != nil || a.NumDropped() > 0 {
			t.Fatalf("Close: %v, %d lines dropped", err, a.NumDropped())
		}
	}
	for file, event := range map[string]string{path: "two", path + ".taken": "one"} {
		var line struct{ Msg, Server, Event string }
		if err := json.Unmarshal([]byte(readFile(t, file)), &line); err != nil ||
			line.Server != "n1" || line.Event != event {
			t.Errorf("%s has %+v, %v", file, line, err)
		}
	}
}

// On a full disk, the audit log drops and counts lines instead of failing.
func TestAuditLogOnAFullDisk(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip("this machine has no /dev/full")
	}
	var log bytes.Buffer
	a := openTestAudit(t, "/dev/full", slog.New(slog.NewTextHandler(&log, nil)))
	for range 10 {
		a.Info("audit")
	}
	if err := a.Close(); err != nil {
		t.Error(err)
	}
	if a.NumDropped() != 10 || strings.Count(log.String(), "failed to write the audit log") != 1 {
		t.Errorf("%d lines dropped; server log: %s", a.NumDropped(), log.String())
	}
}

// An invalid path is detected at startup.
func TestAuditLogInvalidPath(t *testing.T) {
	for _, path := range []string{t.TempDir(), filepath.Join(t.TempDir(), "none", "audit")} {
		c := config.Default()
		c.AuditLog = path
		if _, err := OpenAuditLog(c, slog.New(slog.DiscardHandler)); err == nil ||
			!strings.Contains(err.Error(), "--audit-log") {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestFailedRotationKeepsBackups(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	r, err := openRotatingFile(path, 4, 3)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for i := range 8 {
		if i == 3 { // from now on, renaming the open file fails
			if err := os.Remove(path); err != nil {
				t.Skip(err)
			}
		}
		if _, err := fmt.Fprintf(r, "line %d\n", i); err != nil {
			t.Fatal(err)
		}
	}
	if got := readFile(t, path+".3") + readFile(t, path+".2"); got != "line 0\nline 1\n" {
		t.Errorf("the backups contain %q", got)
	}
}
