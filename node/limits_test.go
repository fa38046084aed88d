package node

import (
	"net"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/telemetry"
)

// TestStalledHandshakesTimeOut checks that every port closes a connection whose handshake stalls, and that
// the client-facing ports count it.
func TestStalledHandshakesTimeOut(t *testing.T) {
	t.Parallel()
	g := startSecureNode(t, keepDefaultConfig)
	type open struct {
		name string
		conn net.Conn
	}
	var all []open
	began := time.Now()
	for name, addr := range g.addrsByPort() {
		for what, first := range map[string]string{"silent": "", "one byte of TLS": "\x16", "half a hello": "\x16\x03\x01\x02\x00\x01"} {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			if _, err := conn.Write([]byte(first)); err != nil {
				t.Fatal(err)
			}
			all = append(all, open{name + " port, " + what, conn})
		}
	}
	for _, o := range all {
		if !closedWithin(o.conn, 30*time.Second) {
			t.Errorf("%s: still open after %v", o.name, time.Since(began))
		}
	}
	for _, r := range []*admission.RejectionCounter{g.connRejections.client, g.connRejections.http} {
		stats := r.Stats()
		got := stats[slices.IndexFunc(stats, func(s telemetry.RejectedConnections) bool { return s.Reason == "handshake" })]
		if got.Connections != 3 {
			t.Errorf("%s port: %d handshakes were counted as too slow, want 3", got.Port, got.Connections)
		}
	}
}
