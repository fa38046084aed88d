//go:build unix

package proctest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
)

// TestSecurityPage runs the commands of docs/operate/security.md in order. It changes only the
// addresses, and types a password where a command asks for one.
func TestSecurityPage(t *testing.T) {
	long.Test(t)
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("the page's examples need curl")
	}
	blocks := shellBlocks(t, "docs/operate/security.md")
	c, dir := newUnstarted(t, Options{Nodes: 3, Name: "shop"}), t.TempDir()
	addresses := strings.NewReplacer("10.0.0.1:7400", c.Node(0).Client, "10.0.0.1:7403", c.Node(0).HTTP,
		"10.0.0.2:7400", c.Node(1).Client, "10.0.0.4", "127.0.0.1")
	run := func(script string) string {
		t.Helper()
		if script = addresses.Replace(script); strings.Contains(script, "10.0.0.") {
			t.Fatalf("an address has no loopback replacement in:\n%s", script)
		}
		const prelude = `starling() {
			case "$1 $2" in
			"login "* | "user password") "$0" "$@" <<<'correct horse battery' ;;
			*) "$0" "$@" ;;
			esac
		}
		`
		cmd := exec.CommandContext(t.Context(), "bash", "-e", "-c", prelude+script, c.Binary)
		cmd.Dir, cmd.Env = dir, append(spawn.ServerEnviron(), "XDG_CONFIG_HOME="+dir, "no_proxy=*")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out[max(0, len(out)-2000):])
		}
		return string(out)
	}

	run(blocks[0]) // creates the certificates
	for i := range c.Size() {
		c.Node(i).Args = append(c.Node(i).Args, "--certs", filepath.Join(dir, "certs"))
	}
	c.Restart(c.AllIndexes()...)
	for i := range c.Size() {
		run("starling health --cert-dir certs --wait " + WaitTimeout.String() + " --addr " + c.Node(i).Client)
	}
	rest := run(strings.Join(blocks[1:], ""))
	for _, want := range []string{"# TYPE starling_", "\nhello", "Logged in as ann", "Token ID: ", "revoked "} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("%q is missing from the output, or out of order", want)
		}
	}
}
