//go:build unix

package leasecmd

import (
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// inheritablePipe creates a pipe, one end of which a child process inherits under the same
// descriptor number. childEnd selects that end: 0 for reading, 1 for writing. exec.Cmd.ExtraFiles
// is not used, because it renumbers descriptors from 3 and would overwrite those that the user's
// command should inherit.
func inheritablePipe(childEnd int) (child int, own *os.File, err error) {
	var ends [2]int
	if err := syscall.Pipe(ends[:]); err != nil {
		return 0, nil, err
	}
	syscall.CloseOnExec(ends[1-childEnd])
	return ends[childEnd], os.NewFile(uintptr(ends[1-childEnd]), "pipe"), nil
}

// closeInheritedPipes closes all pipes and sockets that this process inherited, except stderr. Call
// it after starting the child process, which has its own copies. The program at the other end then
// sees EOF or EPIPE as soon as the user's command closes its copy. Regular files stay open, because
// closing a file would drop this process's locks on it.
func closeInheritedPipes() {
	open, _ := os.ReadDir("/dev/fd") // on failure, the pipes stay open until the command ends
	for _, entry := range open {
		fd, err := strconv.Atoi(entry.Name())
		if err != nil || fd == syscall.Stderr || !isInheritedPipe(fd) {
			continue
		}
		if fd > syscall.Stderr {
			_ = syscall.Close(fd) // nothing was written
		} else if null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0); err == nil {
			// Point stdin or stdout at /dev/null instead of closing it, so that a file opened later
			// does not get descriptor 0 or 1.
			_ = unix.Dup2(int(null.Fd()), fd)
			_ = null.Close()
		}
	}
}

// isInheritedPipe reports whether fd is a pipe or socket that this process inherited. Go opens all
// of its own descriptors with close-on-exec, so a descriptor without that flag is inherited.
func isInheritedPipe(fd int) bool {
	var stat unix.Stat_t
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
	if err != nil || flags&unix.FD_CLOEXEC != 0 || unix.Fstat(fd, &stat) != nil {
		return false
	}
	kind := stat.Mode & unix.S_IFMT
	return kind == unix.S_IFIFO || kind == unix.S_IFSOCK
}
