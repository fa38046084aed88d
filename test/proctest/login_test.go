//go:build unix

package proctest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
)

// TestLogin checks that a user without a certificate can log in with a password and use a token on
// every node.
func TestLogin(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 3})
	certs := c.makeCerts("init", "--cluster", c.Name)
	var addrs []string
	for i := range c.Size() {
		addrs = append(addrs, c.Node(i).Client)
		c.Terminate(WaitTimeout, i)
		c.Node(i).Args = append(c.Node(i).Args, "--certs", certs)
	}
	c.Restart(c.AllIndexes()...)
	if out, err := c.runCLI("health", "--addr", strings.Join(addrs, ","),
		"--cert-dir", certs, "--wait", WaitTimeout.String()); err != nil {
		t.Fatalf("the cluster is not ready: %v: %s", err, out)
	}
	c.checkLogins(t, certs)
}

// checkLogins tests password and token authentication. The cluster must require TLS.
func (c *Cluster) checkLogins(t *testing.T, certs string) {
	t.Helper()
	home, caOnlyDir := t.TempDir(), t.TempDir()
	ca, err := os.ReadFile(filepath.Join(certs, "ca.crt"))
	must(t, err)
	must(t, os.WriteFile(filepath.Join(caOnlyDir, "ca.crt"), ca, 0o600))
	// run runs a starling command against a node, with the given standard input.
	run := func(node int, stdin string, args ...string) (out, errs string, code int) {
		cmd := exec.Command(c.Binary, args...)
		var stderr strings.Builder
		cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
		cmd.Env = append(spawn.ServerEnviron(), "STARLING_ADDR="+c.Node(node).Client, "XDG_CONFIG_HOME="+home)
		stdout, err := cmd.Output()
		if exit, failed := errors.AsType[*exec.ExitError](err); failed {
			code = exit.ExitCode()
		} else {
			must(t, err)
		}
		return string(stdout), stderr.String(), code
	}
	const password = "correct horse battery\n"
	token := filepath.Join(home, "ann.token")
	for _, tc := range []struct {
		node        int
		stdin, args string
		code        int
		want        string // substring of stdout or stderr
	}{
		{0, "", "set login 1 -w all --cert-dir " + certs, 0, ""},
		{0, "short\n", "user password ann --cert-dir " + certs, 2, "12 to 1024 bytes"},
		{0, "\n", "user password ann --cert-dir " + certs, 2, "empty"},
		{0, password, "user password ann --cert-dir " + certs, 0, ""},
		{0, "", "user grant ann read --bucket default --cert-dir " + certs, 0, "read"},
		{0, "", "get login --cert-dir " + caOnlyDir, 4, "starling login"},
		{0, "wrong password\n", "login ann --cert-dir " + caOnlyDir, 4, "incorrect user name or password"},
		{0, password, "login bob --cert-dir " + caOnlyDir, 4, "incorrect user name or password"},
		{0, password, "login ann", 2, "--cert-dir"},
		{0, password, "login ann --cert-dir " + certs, 2, "would take precedence over your login"},
		{0, password, "login ann --cert-dir " + caOnlyDir, 0, "Logged in as ann until"},
		{0, "", "get login --cert-dir " + caOnlyDir, 0, "1"},
		{2, "", "get login --cert-dir " + caOnlyDir, 0, "1"},
		{2, "", "set login 2 --cert-dir " + caOnlyDir, 4, "user ann lacks the write permission"},
		{2, "", "user token bob --cert-dir " + caOnlyDir, 4, "user ann lacks the admin permission"},
		{1, "", "user token ann --ttl 9000h --cert-dir " + caOnlyDir, 2, "366 days"},
		{1, "", "user token ann --ttl 1h --cert-dir " + caOnlyDir, 0, "slt1_"},
		{
			1, "", "user token ann --cert-dir " + caOnlyDir, 4,
			"the new token must not outlive the token used to request it",
		},
		{
			1, "wrong password\n" + password, "user password ann --cert-dir " + caOnlyDir,
			4, "incorrect user name or password",
		},
		{1, "", "logout --cert-dir " + caOnlyDir, 0, ""},
		{1, "", "get login --cert-dir " + caOnlyDir, 4, "starling login"},
		{1, "", "get login --cert-dir " + caOnlyDir + " --token-file " + token, 0, "1"},
		{1, "", "get login --token-file " + token, 2, "require TLS"},
		{2, "", "get login --cert-dir " + caOnlyDir + " --token-file " + token, 0, "1"},
		{0, "", "user revoke ann --cert-dir " + certs, 0, ""},
		{0, "", "get login --cert-dir " + caOnlyDir + " --token-file " + token, 4, "rejected the token"},
		{0, password, "login ann --cert-dir " + caOnlyDir, 4, "incorrect user name or password"},
	} {
		out, errs, code := run(tc.node, tc.stdin, strings.Fields(tc.args)...)
		if code != tc.code || !strings.Contains(out+errs, tc.want) {
			t.Errorf("starling %s: exit %d: %s%s", tc.args, code, out, errs)
		}
		if strings.HasPrefix(out, "slt1_") {
			must(t, os.WriteFile(token, []byte(out), 0o600))
		}
	}
	for node := range c.Size() { // the revocation reaches every node within seconds
		for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
			out, errs, code := run(node, "", "get", "login", "--cert-dir", caOnlyDir, "--token-file", token)
			if code == 4 && strings.Contains(errs, "rejected the token") {
				break
			}
			if time.Since(began) > WaitTimeout {
				t.Fatalf("node %d does not reject a revoked token: exit %d: %s%s", node, code, out, errs)
			}
		}
	}
}
