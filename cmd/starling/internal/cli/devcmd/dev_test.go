package devcmd

import (
	"io"
	"net"
	"path/filepath"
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

func TestFailedStartKeepsClusterSize(t *testing.T) {
	f := devFlags{dir: t.TempDir(), nodes: 3, archive: "off", corsOrigins: []string{"not an origin"}}
	env := &cmdenv.Env{}
	env.Err = io.Discard
	err := runDev(t.Context(), env, f)
	if err == nil || !strings.Contains(err.Error(), "failed to start node n1") {
		t.Fatalf("got %v, want the first node to fail", err)
	}
	if dirs, _ := filepath.Glob(filepath.Join(f.dir, "n*")); len(dirs) != f.nodes {
		t.Errorf("the next run finds the nodes %q, want %d", dirs, f.nodes)
	}
}
