package spawn

import "syscall"

// dieWithParentAttr returns attributes that make the kernel kill the child when this process exits.
func dieWithParentAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// newProcessGroupAttr is like dieWithParentAttr, and also shields the child from the terminal's
// Ctrl-C.
func newProcessGroupAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
