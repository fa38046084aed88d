//go:build unix

package cli

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/spawn"
)

// TestSystemdNotifications starts nodes as systemd does. Both must report that they have started,
// although one still waits for bootstrap.
func TestSystemdNotifications(t *testing.T) {
	for _, c := range []struct{ bootstrapExpect, want string }{
		{"1", "READY=1\nSTATUS=ready"},
		{"2", "READY=1\nSTATUS=waiting for more nodes: found 1 of the 2 required by --bootstrap-expect"},
	} {
		dir := t.TempDir()
		systemd, err := net.ListenUnixgram("unixgram",
			&net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = systemd.Close() }()
		gossip, err := spawn.FreeAddrs(1)
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		notifications := make(chan string, 100)
		go func() {
			for message := make([]byte, 4096); ; {
				n, err := systemd.Read(message)
				if err != nil {
					return // closed
				}
				notifications <- string(message[:n])
			}
		}()
		ended := make(chan runResult, 1)
		go func() {
			ended <- cli{
				ctx: ctx, environ: []string{"NOTIFY_SOCKET=" + systemd.LocalAddr().String()},
			}.run(t, "server", "--name", "a",
				"--dir", filepath.Join(dir, "data"), "--bootstrap-expect", c.bootstrapExpect, "--gossip-addr",
				gossip[0], "--join", gossip[0],
				"--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0")
		}()
		for notification := ""; !strings.HasPrefix(notification, c.want); {
			select {
			case notification = <-notifications:
			case r := <-ended:
				t.Fatalf("the server exited without sending %q: %+v", c.want, r)
			}
		}
		stop()
		if r := <-ended; r.code != cmdenv.ExitOK {
			t.Errorf("exit %d: %s", r.code, r.stderr)
		}
		for notification := ""; notification != "STOPPING=1"; {
			notification = <-notifications
		}
	}
}
