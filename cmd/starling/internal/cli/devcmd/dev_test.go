package devcmd

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// The suggested commands must reach this cluster, not another one on the default ports.
func TestGettingStartedText(t *testing.T) {
	if got := gettingStartedText(cmdenv.DefaultAddr); strings.Contains(got, "STARLING_ADDR") {
		t.Errorf("at the usual address: %s", got)
	}
	if got := gettingStartedText("127.0.0.1:7500"); !strings.Contains(got,
		"\n  export STARLING_ADDR=127.0.0.1:7500\n  starling set greeting hello\n") {
		t.Errorf("at another address: %s", got)
	}
}

func TestDevPortsInUse(t *testing.T) {
	p, err := findFreeDevPorts(1)
	if err != nil {
		t.Fatal(err)
	}
	for _, network := range []string{"tcp", "udp"} {
		closer, err := listen(network, p.addr(0, gossipPortOffset))
		if err != nil {
			t.Skip("another process took the port: ", err)
		}
		if p.checkFree(1) == nil {
			t.Errorf("%s: a port that is taken counts as free", network)
		}
		if err := closer.Close(); err != nil {
			t.Error(err)
		}
	}
}

func listen(network, addr string) (io.Closer, error) {
	if network == "udp" {
		return net.ListenPacket(network, addr)
	}
	return net.Listen(network, addr)
}
