package node

import (
	"io"
	"net"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestIgnoreNewConnections(t *testing.T) {
	t.Parallel()
	var o Options
	o.ensureDefaults()
	l, err := o.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	early, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer early.Close()

	// Capabilities belong to a thread, and a locked thread exits with its goroutine.
	runtime.LockOSThread()
	var none [2]unix.CapUserData
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
		t.Fatal(err)
	}
	if !ignoreNewConnections(l) {
		t.Fatal("a process without capabilities cannot hold off new connections")
	}
	if conn, err := net.DialTimeout("tcp", l.Addr().String(), 100*time.Millisecond); err == nil {
		_ = conn.Close()
		t.Error("a new connection entered the backlog")
	}

	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(accepted, "answer") // the client checks it
	_ = accepted.Close()
	if got, err := io.ReadAll(early); string(got) != "answer" {
		t.Errorf("the connection in the backlog received %q, %v", got, err)
	}
}
