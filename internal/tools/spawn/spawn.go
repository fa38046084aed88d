// Package spawn starts child processes that do not outlive their parent, and local clusters of such
// processes for the interactive tour, benchmarks, chaos runs and tests.
package spawn

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

type startRequest struct {
	cmd  *exec.Cmd
	done chan error
}

// startRequests returns the channel to the single thread that starts all processes.
var startRequests = sync.OnceValue(func() chan<- startRequest {
	r := make(chan startRequest)
	go startLoop(r) // runs until the process exits
	return r
})

// startLoop starts all processes from one OS thread that never exits. The kernel sends Pdeathsig to
// a child when the thread that started it exits. The Go runtime may terminate an ordinary thread,
// which would kill the child early.
func startLoop(requests <-chan startRequest) {
	runtime.LockOSThread()
	for r := range requests {
		r.done <- r.cmd.Start()
	}
}

// Start is like cmd.Start, but on Linux the kernel kills the child when this process exits for any
// reason. On other systems, the child may outlive a killed parent. To prevent that, give the child
// a stdin pipe and make it exit on EOF.
//
// Start overwrites cmd.SysProcAttr. All calls share one goroutine that runs until the process
// exits.
func Start(cmd *exec.Cmd) error { return startWithAttr(cmd, dieWithParentAttr()) }

// StartInProcessGroup is like Start, but puts the child in its own process group, so that the
// terminal's Ctrl-C does not reach it and the caller decides when it stops.
func StartInProcessGroup(cmd *exec.Cmd) error { return startWithAttr(cmd, newProcessGroupAttr()) }

func startWithAttr(cmd *exec.Cmd, attr *syscall.SysProcAttr) error {
	cmd.SysProcAttr = attr
	r := startRequest{cmd, make(chan error, 1)}
	startRequests() <- r
	return <-r.done
}
