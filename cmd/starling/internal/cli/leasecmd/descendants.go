//go:build unix

package leasecmd

import (
	"os"
	"slices"
	"syscall"
	"time"
)

// killTimeout bounds the wait for killed processes to exit. A process that belongs to another
// user, or is blocked in uninterruptible I/O, may never exit.
const killTimeout = 5 * time.Second

// descendantsOf returns the process IDs of all descendants of the process root, parents first.
// children maps each process ID to the IDs of its children. The result omits the processes listed
// in spared, and their descendants.
func descendantsOf(root int, children map[int][]int, spared []int) []int {
	found := []int{root}
	// The processes in children were not listed atomically, so a reused PID can form a cycle.
	seen := map[int]bool{root: true}
	for i := 0; i < len(found); i++ {
		for _, pid := range children[found[i]] {
			if !seen[pid] && !slices.Contains(spared, pid) {
				seen[pid] = true
				found = append(found, pid)
			}
		}
	}
	return found[1:]
}

// listDescendants returns the IDs of this process's descendants, including zombies. It omits the
// processes in spared and their descendants.
func listDescendants(spared []int) ([]int, error) {
	children, err := listChildren()
	return descendantsOf(os.Getpid(), children, spared), err
}

// listKillTargets returns the pid arguments to pass to kill(2) in order to signal the user's
// command and all of its descendants. command is the command's process ID. The processes in spared
// are left out. A negative target denotes a process group.
func listKillTargets(command int, spared []int) ([]int, error) {
	targets, err := listDescendants(spared)
	if !sharesProcessGroup && command > 1 && syscall.Kill(-command, 0) == nil {
		// On this platform, orphaned processes are not reparented to this process, so
		// listDescendants misses them. They stay in the command's process group, so signal the
		// whole group.
		targets = slices.DeleteFunc(targets, func(pid int) bool { return processGroup(pid) == command })
		targets = append(targets, -command)
	}
	return targets, err
}

// signalDescendants sends signals to the user's command and to all of its descendants.
func signalDescendants(command int, signals ...syscall.Signal) {
	// If listing fails, some processes miss these signals. killDescendants lists the processes
	// again later, and kills them.
	targets, _ := listKillTargets(command, nil)
	for _, target := range targets {
		for _, sig := range signals {
			_ = syscall.Kill(target, sig) // it fails if the process has ended
		}
	}
}

// killDescendants kills and reaps the descendants of this process, except the process IDs in
// spared. command is the process ID of the user's command. It returns the processes that are still
// alive after killTimeout.
//
// No other goroutine may reap children during the call. Otherwise a child could fork, exit and be
// reaped while the processes are being listed, and the list could miss both it and the new process.
// An unreaped child stays listed as a zombie, so an empty list proves that no descendant is left.
func killDescendants(command int, spared []int) (survivors []int) {
	deadline := time.Now().Add(killTimeout)
	for {
		targets, err := listKillTargets(command, spared)
		if len(targets) == 0 && err == nil || time.Now().After(deadline) {
			return targets
		}
		for _, target := range targets {
			_ = syscall.Kill(target, syscall.SIGKILL) // the next pass finds the survivors
		}
		time.Sleep(2 * time.Millisecond)
		for _, target := range targets {
			_, _ = syscall.Wait4(target, nil, syscall.WNOHANG, nil) // fails unless target is a direct child
		}
	}
}
