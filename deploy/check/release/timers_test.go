package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
)

func packagedFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(unpackedDebDir, path))
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "/usr/bin/starling", filepath.Join(unpackedDebDir, "usr/bin/starling"))
}

// TestTimers validates the timers and their services with systemd-analyze.
func TestTimers(t *testing.T) {
	analyze, env := systemdAnalyze(t)
	dir, args := t.TempDir(), []string{"verify", "--man=no"}
	for _, job := range scheduledJobs {
		for _, unit := range []string{job + ".service", job + ".timer"} {
			path := filepath.Join(dir, unit)
			if err := os.WriteFile(path, []byte(packagedFile(t, "usr/lib/systemd/system/"+unit)), 0o600); err != nil {
				t.Fatal(err)
			}
			args = append(args, path)
		}
	}
	if complaints := mustRun(t, env, analyze, args...); complaints != "" {
		t.Error(complaints)
	}
}

// serviceCommand expands a service's ExecStart line as systemd.service(5) specifies: ${NAME} becomes
// exactly one argument, and $NAME is split at whitespace.
func serviceCommand(t *testing.T, job string, vars map[string]string) *exec.Cmd {
	t.Helper()
	unit := packagedFile(t, "usr/lib/systemd/system/"+job+".service")
	var args []string
	for word := range strings.FieldsSeq(regexp.MustCompile(`(?m)^ExecStart=(.*)$`).FindStringSubmatch(unit)[1]) {
		value, defined := vars[strings.Trim(word, "${}")]
		switch {
		case !strings.HasPrefix(word, "$"):
			args = append(args, word)
		case !defined:
			t.Fatalf("%s uses %s, which backup.env does not define", job, word)
		case strings.HasPrefix(word, "${"):
			args = append(args, value)
		default:
			args = append(args, strings.Fields(value)...)
		}
	}
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = []string{} // like a system service, the command has no HOME to write to
	for name, value := range vars {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	return cmd
}

// TestTimerCommands runs the commands of the scheduled services against a node and its archive.
func TestTimerCommands(t *testing.T) {
	vars := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^(\w+)=(.*)$`).FindAllStringSubmatch(packagedFile(t, "etc/starling/backup.env"), -1) {
		vars[m[1]] = m[2]
	}
	binary, dir := filepath.Join(unpackedDebDir, "usr/bin/starling"), t.TempDir()
	archive, key := filepath.Join(dir, "backup archive"), filepath.Join(dir, "key")
	mustRun(t, nil, binary, "backup", "init", archive, "--key", key)
	node := startNode(t, spawn.Options{
		Nodes: 1, Name: "timers", Binary: binary, Dir: dir, Args: []string{"--archive", archive, "--archive-key", key},
	})
	vars["ARCHIVE"], vars["ARCHIVE_KEY"], vars["STARLING_ADDR"], vars["DRILL_BUCKET"] = archive, key, node.Client, "carts"
	for _, args := range [][]string{
		{"health", "--wait", "1m"}, {"backup", "enable"}, {"bucket", "create", "carts"}, {"set", "k", "v", "-b", "carts"},
	} {
		mustRun(t, []string{"STARLING_ADDR=" + node.Client}, binary, args...)
	}

	for _, job := range []struct{ name, output string }{
		{"starling-drill", "passed"}, {"starling-prune", "Cluster "}, {"starling-verify", "timers"},
	} {
		if out, err := serviceCommand(t, job.name, vars).CombinedOutput(); err != nil || !strings.Contains(string(out), job.output) {
			t.Errorf("%s: error %v, output\n%s\nwant %q", job.name, err, out, job.output)
		}
	}

	// A directory archive does not support object locks, so this error proves that prune received
	// the flag.
	vars["PRUNE_FLAGS"] = "--lock 14d"
	out, err := serviceCommand(t, "starling-prune", vars).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "--lock requires an S3 bucket") {
		t.Errorf("starling-prune with --lock: error %v, output\n%s", err, out)
	}

	logs, err := filepath.Glob(filepath.Join(archive, "*", "log", "*", "*", "0000000001-*"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("found no log objects: %v", err)
	}
	if err := os.Truncate(logs[0], 10); err != nil {
		t.Fatal(err)
	}
	verify := serviceCommand(t, "starling-verify", vars)
	if out, err := verify.CombinedOutput(); verify.ProcessState.ExitCode() != 9 {
		t.Errorf("starling-verify on a damaged archive: %v, want exit code 9\n%s", err, out)
	}
}
