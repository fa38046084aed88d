package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/security/identity"
)

// listDir lists the files in a directory, with the permissions of key files.
func listDir(t *testing.T, dir string) string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		name := e.Name()
		if info, err := e.Info(); err != nil {
			t.Fatal(err)
		} else if strings.HasSuffix(name, ".key") && info.Mode().Perm() != 0o600 {
			name += " for others, too"
		}
		names = append(names, name)
	}
	return strings.Join(names, " ")
}

func TestCertCommands(t *testing.T) {
	c, dir := cli{}, t.TempDir()
	certs, app, n4 := filepath.Join(dir, "certs"), filepath.Join(dir, "app"), filepath.Join(dir, "n4")
	if out := c.mustRun(t, "cert", "init", "--dir", certs,
		"--cluster", "shop"); out != "--cluster shop --certs "+certs+"\n" {
		t.Errorf("init prints %q", out)
	}
	ca, err := os.ReadFile(filepath.Join(certs, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	c.mustRun(t, "cert", "init", "--dir", certs, "--cluster", "shop") // as a container does at each start
	if again, err := os.ReadFile(filepath.Join(certs, "ca.crt")); err != nil || string(again) != string(ca) {
		t.Errorf("a second init has changed the CA, %v", err)
	}
	c.mustRun(t, "cert", "client", "app", "--dir", certs, "--out", app)
	c.mustRun(t, "cert", "node", "n4", "--dir", certs, "--out", n4, "--host", "n4.example.com", "--days", "10")
	for in, want := range map[string]string{
		certs: "admin.crt admin.key ca.crt ca.key", app: "app.crt app.key ca.crt", n4: "ca.crt node.crt node.key",
	} {
		if got := listDir(t, in); got != want {
			t.Errorf("%s has %s, want %s", in, got, want)
		}
	}
	for addr, want := range map[string]string{
		"10.0.0.1:7400,127.0.0.1:7400": "", "db:7400": "", "127.0.0.1:7400,[::1]:7400": "only on this machine",
	} {
		r := c.run(t, "cert", "token", "--dir", certs, "--name", "n4", "--addr", addr)
		token, err := identity.ParseTicket([]byte(r.out))
		if err != nil || strings.Join(token.IssuerAddrs, ",") != addr || (want == "") != (r.stderr == "") ||
			!strings.Contains(r.stderr, want) {
			t.Errorf("a token for %s: %v, %q", addr, err, r.stderr)
		}
	}
	if _, err := client.LoadTLS(app); err != nil {
		t.Error(err)
	}
	if shown := c.mustRun(t, "cert", "show", certs); !strings.Contains(shown, "user  admin") ||
		!strings.Contains(shown, "shop") {
		t.Errorf("show: %s", shown)
	}
	for _, tc := range []struct {
		code int
		want string
		args []string
	}{
		{cmdenv.ExitCheckFailed, "node.crt expires at ", []string{"show", n4}},
		{cmdenv.ExitPrecondition, "nothing was written", []string{"client", "app", "--dir", certs, "--out", app}},
		{cmdenv.ExitPrecondition, "nothing was written", []string{"init", "--dir", certs, "--cluster", "other"}},
		{cmdenv.ExitUsage, `name "my app" must consist of`, []string{"client", "my app", "--dir", certs}},
		{cmdenv.ExitUsage, "--days 0", []string{"client", "b", "--dir", certs, "--days", "0"}},
		{cmdenv.ExitUsage, "--out is required", []string{"node", "*", "--dir", certs}},
		{cmdenv.ExitUsage, "--name is required", []string{"token", "--dir", certs}},
		{cmdenv.ExitUsage, "--name is required", []string{"token", "--dir", certs, "--name", "*"}},
		{cmdenv.ExitUsage, `name "my node" must consist of`, []string{"token", "--dir", certs, "--name", "my node"}},
		{cmdenv.ExitUsage, "--valid 200h0m0s", []string{"token", "--dir", certs, "--name", "n4", "--valid", "200h"}},
		{
			cmdenv.ExitUsage, "--addr 10.0.0.1: must be host:port",
			[]string{"token", "--dir", certs, "--name", "n4", "--addr", "10.0.0.1"},
		},
		{cmdenv.ExitFailed, "set --dir to the directory", []string{"client", "b", "--dir", filepath.Join(dir, "none")}},
	} {
		if r := c.run(t, append([]string{"cert"}, tc.args...)...); r.code != tc.code ||
			!strings.Contains(r.stderr, tc.want) {
			t.Errorf("cert %q: exit %d: %s", tc.args, r.code, r.stderr)
		}
	}
	if got := listDir(t, dir); got != "app certs n4" {
		t.Errorf("left behind: %s", got)
	}
}
