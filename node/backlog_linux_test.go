package node

import (
	"net"
	"testing"
	"time"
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
	if !ignoreNewConnections(l) {
		t.Fatal("the listener does not support socket filters")
	}
	if conn, err := net.DialTimeout("tcp", l.Addr().String(), 100*time.Millisecond); err == nil {
		_ = conn.Close()
		t.Error("a new connection entered the backlog")
	}
}
