package node

import (
	"math"
	"net"

	"golang.org/x/sys/unix"
)

// ignoreNewConnections keeps new connections out of l's backlog, and reports whether it succeeded.
// Handshakes that have begun still complete.
func ignoreNewConnections(l net.Listener) bool {
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return false
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return false
	}
	// Without privileges, recent kernels refuse the first method, and those before 5.7 the second.
	err = raw.Control(func(fd uintptr) { ok = dropSYNs(int(fd)) == nil || bindToNoInterface(int(fd)) == nil })
	return err == nil && ok
}

// dropSYNs makes a listener drop SYN packets. Clients retransmit after a second, and are refused if the
// listener is closed by then.
func dropSYNs(fd int) error {
	const flagsOffset, synFlag = 13, 0x02 // in the TCP header
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flagsOffset},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: synFlag, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},          // drop
		{Code: unix.BPF_RET | unix.BPF_K, K: ^uint32(0)}, // keep
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program)
}

// bindToNoInterface restricts a listener to an interface that does not exist, so the kernel refuses new
// connections. Unlike dropSYNs, it resets a handshake that began with a SYN cookie.
func bindToNoInterface(fd int) error {
	return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, math.MaxInt32)
}
