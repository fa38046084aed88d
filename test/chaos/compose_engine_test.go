//go:build unix

package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
)

// awaitHealthy waits until the container engine reports all nodes as healthy, and then runs the health
// check command on one of them.
func (s *composeFixture) awaitHealthy() {
	s.Helper()
	s.eventually("the engine finds all nodes healthy", func(context.Context) error {
		for i, id := range s.containerIDs {
			status, err := docker("inspect", "-f", "{{.State.Health.Status}}", id)
			if err != nil || status != "healthy" {
				return errors.Join(err, fmt.Errorf("%s is %s", nodeName(i), status))
			}
		}
		return nil
	})
	if out := s.docker("exec", s.containerIDs[0], "/starling", "health"); out != "ready" {
		s.Errorf("starling health printed %q", out)
	}
}

// containerSecurity holds the security settings of a container, as reported by `docker inspect`.
type containerSecurity struct {
	Config     struct{ User string }
	HostConfig struct {
		ReadonlyRootfs, Privileged   bool
		CapAdd, CapDrop, SecurityOpt []string
	}
}

// checkUnprivileged verifies that the containers are unprivileged. It checks the engine's configuration, an
// actual write attempt, and the process status in /proc.
func (s *composeFixture) checkUnprivileged() {
	s.Helper()
	for i, id := range s.containerIDs {
		var all []containerSecurity
		s.must(json.Unmarshal([]byte(s.docker("inspect", id)), &all))
		c := all[0]
		noNew := slices.ContainsFunc(c.HostConfig.SecurityOpt, func(o string) bool { return strings.HasPrefix(o, "no-new-privileges") })
		if c.Config.User != "65532:65532" || !c.HostConfig.ReadonlyRootfs || c.HostConfig.Privileged || !noNew ||
			len(c.HostConfig.CapAdd) > 0 || !slices.Equal(c.HostConfig.CapDrop, []string{"ALL"}) {
			s.Errorf("%s: %+v", nodeName(i), c)
		}
	}
	// Not even root can write outside of the volume.
	_, err := docker("exec", "-u", "0", s.containerIDs[0], "/starling", "server", "--dir", "/elsewhere",
		"--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0")
	if err == nil || !strings.Contains(err.Error(), "read-only file system") {
		s.Errorf("a directory outside of the volume: %v", err)
	}
	pid, ok := s.hostPID(0)
	if !ok {
		return
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	s.must(err)
	for _, line := range []string{
		"Uid:\t65532\t65532\t65532\t65532", "Gid:\t65532\t65532\t65532\t65532", "NoNewPrivs:\t1",
		"CapPrm:\t0000000000000000", "CapEff:\t0000000000000000", "CapBnd:\t0000000000000000",
	} {
		if !strings.Contains(string(status), line+"\n") {
			s.Errorf("the node's /proc status lacks %q:\n%s", line, status)
		}
	}
}

// hostPID returns the host PID of node i. ok is false if the process is not visible from this
// machine.
func (s *composeFixture) hostPID(i int) (pid int, ok bool) {
	s.Helper()
	if _, err := fmt.Sscan(s.docker("inspect", "-f", "{{.State.Pid}}", s.containerIDs[i]),
		&pid); err != nil || pid <= 1 {
		s.Fatalf("%s has process %d: %v", nodeName(i), pid, err)
	}
	// The engine may run in a VM, in which case the PID could belong to an unrelated local process.
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	ours := "STARLING_CLIENT_ADVERTISE=127.0.0.1:" + portOf(s.nodeAddrs[i].Client) + "\x00"
	if string(line) != "/starling\x00server\x00" || !strings.Contains(string(environ), ours) {
		s.Logf("skipped: the process of %s is not visible from this host", nodeName(i))
		return 0, false
	}
	return pid, true
}

// crash sends SIGKILL directly to node i's process, and waits for the engine to restart it.
func (s *composeFixture) crash(i int) {
	s.Helper()
	pid, ok := s.hostPID(i)
	if !ok {
		return
	}
	s.must(syscall.Kill(pid, syscall.SIGKILL))
	s.eventually(nodeName(i)+" is started again", func(context.Context) error {
		count, err := docker("inspect", "-f", "{{.RestartCount}} {{.State.Running}}", s.containerIDs[i])
		if err == nil && count != "1 true" {
			err = fmt.Errorf("restart count and running state: %s", count)
		}
		return err
	})
	s.awaitNodesReady()
}

// leave removes node i from the cluster. It checks that the node, which the engine restarts when it
// exits, ends up running as a new node that can be added again.
func (s *composeFixture) leave(i int) {
	s.Helper()
	cluster := func(args ...string) error {
		_, err := s.runCLI(append([]string{"cluster"}, args...)...)
		return err
	}
	s.must(cluster("leave", nodeName(i)))
	s.must(cluster("plan"))
	s.must(cluster("apply"))
	s.eventually(nodeName(i)+" can be added again", func(context.Context) error {
		count, err := docker("inspect", "-f", "{{.RestartCount}} {{.State.Running}}", s.containerIDs[i])
		if err != nil || count != "1 true" {
			return errors.Join(err, fmt.Errorf("restart count and running state: %s", count))
		}
		return cluster("join", nodeName(i))
	})
}

// stopAll stops all nodes and checks that they exit cleanly within the compose file's grace period.
func (s *composeFixture) stopAll() {
	s.Helper()
	s.compose("stop")
	for i, id := range s.containerIDs {
		s.must(checkCleanExit(nodeName(i), id))
	}
}

// tearDown tears down the cluster and checks that no containers, volumes or networks remain.
func (s *composeFixture) tearDown() {
	if s.Failed() {
		for i, id := range s.containerIDs {
			s.Logf("the log of %s ends:\n%s", nodeName(i), containerLogTail(id))
		}
	}
	if err := s.remove(); err != nil {
		s.Error(err)
	}
	ours := "label=com.docker.compose.project=" + s.name
	for _, list := range [][]string{{"ps", "-aq"}, {"volume", "ls", "-q"}, {"network", "ls", "-q"}} {
		if left, err := docker(append(list, "--filter", ours)...); err != nil || left != "" {
			s.Errorf("docker %s: %q is left, %v", list[0], left, err)
		}
	}
}
