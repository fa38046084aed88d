//go:build unix

package spawn

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// parentEnv names the environment variable that makes this test binary start a child process and
// wait to be killed, instead of running tests.
const parentEnv = "SPAWN_TEST_PARENT"

func TestMain(m *testing.M) {
	if os.Getenv(parentEnv) != "" {
		if err := runParentProcess(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/starling-db/starling/internal/tools/spawn.startLoop"))
}

// runParentProcess starts a child, prints the child's process ID, and blocks until it is killed.
func runParentProcess() error {
	child := exec.Command("sleep", "600")
	if err := StartInProcessGroup(child); err != nil {
		return err
	}
	fmt.Println(child.Process.Pid)
	return child.Wait()
}

const testTimeout = time.Minute

func eventually(t *testing.T, what string, cond func() bool) {
	t.Helper()
	for start := time.Now(); !cond(); time.Sleep(10 * time.Millisecond) {
		if time.Since(start) > testTimeout {
			t.Fatalf("timed out after %v waiting until %s", testTimeout, what)
		}
	}
}

// hasExited reports whether a process has exited, whether or not it has been reaped.
func hasExited(pid int) bool {
	if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return true
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err != nil || strings.Contains(string(stat), ") Z ")
}

// A child dies with its parent, even if the parent is killed and cannot clean up.
func TestChildDiesWithParent(t *testing.T) {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		t.Skip("only Linux kills a process with its parent")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Env, cmd.Stderr = append(os.Environ(), parentEnv+"=1"), os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := Start(cmd); err != nil {
		t.Fatal(err)
	}
	line, readErr := bufio.NewReader(out).ReadString('\n')
	child, err := strconv.Atoi(strings.TrimSpace(line))
	if err == nil && hasExited(child) {
		t.Errorf("process %d exited before its parent", child)
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // the error only reports the kill
	if err != nil {
		t.Fatalf("the parent printed %q: %v, %v", line, err, readErr)
	}
	eventually(t, "the child has gone", func() bool { return hasExited(child) })
}

// StartInProcessGroup gives the child its own process group, so that the terminal's signals to this
// group do not reach it.
func TestNewProcessGroup(t *testing.T) {
	for _, test := range []struct {
		start    func(*exec.Cmd) error
		newGroup bool
	}{{Start, false}, {StartInProcessGroup, true}} {
		cmd := exec.Command("sleep", "600")
		if err := test.start(cmd); err != nil {
			t.Fatal(err)
		}
		group, err := syscall.Getpgid(cmd.Process.Pid)
		if own := syscall.Getpgrp(); err != nil || (group != own) != test.newGroup {
			t.Errorf("child's group %d, own group %d, %v; want a new group: %v", group, own, err, test.newGroup)
		}
		if err := cmd.Process.Kill(); err != nil {
			t.Error(err)
		}
		_ = cmd.Wait() // the error only reports the kill
	}
}

func TestProcess(t *testing.T) {
	p := &Process{
		Name: "shell", Binary: "/bin/sh", Args: []string{"-c", `echo "$WORD"; exec sleep 600`},
		Env: []string{"WORD=here", "PATH=" + os.Getenv("PATH")}, LogFile: filepath.Join(t.TempDir(), "log"),
	}
	if p.Running() || p.PID() != 0 || p.Exited() != nil || p.Signal(syscall.SIGTERM) == nil {
		t.Error("an unstarted process appears to be running")
	}
	if _, err := p.Wait(0); err == nil {
		t.Error("Wait succeeded on an unstarted process")
	}
	p.Kill()
	for run := 1; run <= 2; run++ {
		if err := p.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		eventually(t, "it has written", func() bool { return strings.Count(p.ReadLog(), "here\n") == run })
		if err := p.Start(); err == nil || !p.Running() || hasExited(p.PID()) {
			t.Errorf("started twice: %v", err)
		}
		if _, err := p.Wait(time.Millisecond); err == nil {
			t.Error("Wait succeeded on a running process")
		}
		if err := p.Signal(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		if code, err := p.Wait(testTimeout); code != -1 || err != nil || p.Running() {
			t.Errorf("exit code %d, %v", code, err)
		}
		<-p.Exited()
	}
	if got := p.Tail(1); got != "here" {
		t.Errorf("the last line is %q", got)
	}
	p.Args = []string{"-c", "exit 3"}
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	if code, err := p.Wait(testTimeout); code != 3 || err != nil {
		t.Errorf("exit code %d, %v", code, err)
	}
}

func TestProcessThatCannotStart(t *testing.T) {
	dir := t.TempDir()
	p := &Process{Name: "absent", Binary: filepath.Join(dir, "absent"), LogFile: filepath.Join(dir, "log")}
	if err := p.Start(); !errors.Is(err, os.ErrNotExist) || p.Running() {
		t.Errorf("%v", err)
	}
	p.LogFile = filepath.Join(dir, "no", "log")
	if err := p.Start(); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%v", err)
	}
}

func TestServerEnviron(t *testing.T) {
	t.Setenv("STARLING_ADDR", "x")
	t.Setenv("OTHER", "y")
	env := strings.Join(ServerEnviron(), "\n")
	if strings.Contains(env, "STARLING_") || !strings.Contains(env, "OTHER=y") {
		t.Error(env)
	}
}

// newScriptCluster makes a cluster whose servers are a shell script.
func newScriptCluster(t *testing.T, nodes int, script string) *Cluster {
	t.Helper()
	dir := t.TempDir()
	binary := filepath.Join(dir, "server")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	c, err := NewCluster(Options{Nodes: nodes, Name: "shells", Binary: binary, Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, s := range c.Servers {
			s.Kill()
		}
	})
	return c
}

func TestStopAll(t *testing.T) {
	c := newScriptCluster(t, 3, "trap 'exit 0' TERM; case $* in *--name*n2*) trap 'exit 4' TERM;; esac; echo ready; while :; do sleep 0.01; done")
	if err := StopAll(c.Servers, testTimeout); err != nil {
		t.Errorf("none was started: %v", err)
	}
	for _, s := range c.Servers {
		s.OnUnexpectedExit = func(*os.ProcessState) { t.Errorf("OnUnexpectedExit was called for %s after a requested stop", s.Name) }
		if err := s.Start(); err != nil {
			t.Fatal(err)
		}
		eventually(t, "it is ready", func() bool { return s.ReadLog() == "ready\n" })
	}
	c.Servers[2].Kill()
	err := fmt.Sprint(StopAll(c.Servers, testTimeout))
	if strings.Contains(err, "n1") || !strings.Contains(err, "n2 exited with code 4") || !strings.Contains(err, "n3 exited with code -1") {
		t.Error(err)
	}
}

// A server that exits on its own triggers OnUnexpectedExit.
func TestUnexpectedExit(t *testing.T) {
	c := newScriptCluster(t, 2, "exit 3")
	exitCodes := make(chan int, 2)
	for _, s := range c.Servers {
		s.OnUnexpectedExit = func(state *os.ProcessState) { exitCodes <- state.ExitCode() }
		if err := s.Start(); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range c.Servers {
		if code := <-exitCodes; code != 3 {
			t.Errorf("exit code %d", code)
		}
		<-s.Exited()
	}
}
