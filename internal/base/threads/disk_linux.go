package threads

import (
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// SyncData calls fdatasync, first releasing the caller's scheduler processor (P) to other
// goroutines.
func SyncData(file syscall.RawConn) error {
	var errno syscall.Errno
	err := file.Control(func(fd uintptr) { _, errno = blockingSyscall(unix.SYS_FDATASYNC, fd, nil, 0) })
	if errno != 0 {
		return errno
	}
	return err
}

// readYields is shared by all files, because a node has one disk and one scheduler.
var readYields yieldPolicy

// ReadAt reads len(p) bytes from the file at offset and reports whether it filled p. If it did not,
// the caller should use an ordinary read to get the error. If the data is not in the page cache,
// ReadAt releases the caller's Go scheduler processor (P) to other goroutines before it waits for
// the disk.
//
// The drawback is that a read that misses the page cache needs at least two system calls.
func ReadAt(file syscall.RawConn, p []byte, offset int64) (filled bool) {
	if len(p) == 0 || offset < 0 { // the kernel treats -1 as the current file position
		return false
	}
	_ = file.Control(func(fd uintptr) { // fails for a closed file, which leaves filled false
		n, err := unix.Preadv2(int(fd), [][]byte{p}, offset, unix.RWF_NOWAIT)
		if filled = err == nil && n == len(p); filled {
			return
		}
		// The call has started the disk read, unless the file system does not support the flag.
		isPending := err == unix.EAGAIN || err == nil && n > 0
		filled = isPending && readYields.retry(func() bool {
			runtime.Gosched()
			n, err := unix.Preadv2(int(fd), [][]byte{p}, offset, unix.RWF_NOWAIT)
			return err == nil && n == len(p)
		})
		if filled {
			return
		}
		iov := unix.Iovec{Base: &p[0]}
		iov.SetLen(len(p))
		n, errno := blockingSyscall(unix.SYS_PREADV, fd, &iov, offset)
		filled = errno == 0 && n == len(p)
	})
	return filled
}

// blockingSyscall releases the scheduler processor and makes a system call. The arguments are those
// of preadv with one buffer; fdatasync ignores all but fd. Between entersyscallblock and
// exitsyscall, the stack must not grow and nothing may allocate.
//
//go:nosplit
//go:norace
func blockingSyscall(trap, fd uintptr, iov *unix.Iovec, offset int64) (int, syscall.Errno) {
	entersyscallblock()
	n, _, errno := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(iov)), 1, uintptr(offset),
		uintptr(offset>>32), 0)
	exitsyscall()
	return int(n), errno
}

// The runtime does not export these functions but supports linking to them: go.dev/issue/67401.

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
