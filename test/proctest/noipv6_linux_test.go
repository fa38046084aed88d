package proctest

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// withoutIPv6Env is the environment variable that makes the test binary execute its arguments with
// IPv6 disabled.
const withoutIPv6Env = "WITHOUT_IPV6"

func init() {
	if os.Getenv(withoutIPv6Env) == "1" {
		fmt.Fprintln(os.Stderr, runWithoutIPv6(os.Args[1:]))
		os.Exit(1)
	}
}

// runWithoutIPv6 executes args under a seccomp filter that rejects IPv6 sockets, like a kernel
// booted without IPv6. It returns only on failure.
func runWithoutIPv6(args []string) error {
	runtime.LockOSThread() // the filter is per thread and is inherited across exec
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // system call number
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, Jf: 3, K: unix.SYS_SOCKET},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 16}, // its first argument
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, Jf: 1, K: unix.AF_INET6},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("give up new privileges: %w", err)
	}
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)), 0, 0); err != nil {
		return fmt.Errorf("set the filter: %w", err)
	}
	return syscall.Exec(args[0], args, os.Environ())
}

// A node must be able to listen on wildcard addresses on a kernel without IPv6.
func TestWithoutIPv6(t *testing.T) {
	long.Test(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := New(t, Options{Nodes: 1})
	c.Terminate(WaitTimeout, 0)
	n := c.Node(0)
	anyHost := func(addr string) string { return addr[strings.LastIndexByte(addr, ':'):] }
	n.Process.Args = append([]string{n.Process.Binary}, append(n.Process.Args,
		"--client-addr", anyHost(n.Client), "--peer-addr", anyHost(n.Peer), "--gossip-addr", anyHost(n.Gossip), "--http-addr", anyHost(n.HTTP))...)
	// Advertise the loopback addresses. Otherwise the node would advertise another network
	// interface, and the client would connect to that.
	n.Process.Args = append(n.Process.Args,
		"--client-advertise", n.Client, "--peer-advertise", n.Peer, "--gossip-advertise", n.Gossip, "--insecure", "private")
	n.Process.Binary = self
	n.Process.Env = append(n.Process.Env, withoutIPv6Env+"=1")
	c.Restart(0)
	c.WaitReady()
	if _, err := c.ClientFor([]string{n.Client}).Set(t.Context(), "default", client.NewKey("k", ""), []byte("x")); err != nil {
		t.Error(err)
	}
}
