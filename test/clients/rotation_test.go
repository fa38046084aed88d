//go:build unix

package clients

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestRotation replaces the CA, a client certificate and a token under running clients, including that for Go.
func TestRotation(t *testing.T) {
	long.Test(t)
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	replace := func(name, source string) {
		contents, err := os.ReadFile(path(source))
		must(t, err)
		must(t, os.WriteFile(path(name), contents, 0o600))
	}
	runCLI(t, dir, "cert", "init", "--cluster", "shop")
	runCLI(t, dir, "cert", "init", "--cluster", "shop", "--dir", "new")
	processes, apis := proctest.StartWithAPI(t, proctest.Options{Nodes: 1, Name: "shop", Args: []string{"--certs", path("certs")}})
	c := &cluster{Cluster: processes, apis: apis}
	admin := func(args ...string) string {
		return runCLI(t, dir, append(args, "--addr", c.Node(0).Client, "--cert-dir", "certs")...)
	}
	issueToken := func() string {
		token := admin("user", "token", "app")
		must(t, os.WriteFile(path("app/token"), []byte(token+"\n"), 0o600))
		return token
	}
	admin("health", "--wait", proctest.WaitTimeout.String())
	admin("user", "grant", "app", "read", "--bucket", "default")
	must(t, os.Mkdir(path("app"), 0o700))
	replace("app/ca.crt", "certs/ca.crt")
	firstToken := issueToken()

	var users []user
	for _, library := range allClients() {
		d := startDriver(t, root, library)
		address := "https://" + c.addressesFor(d)[0]
		users = append(users,
			d.open(t, fields{"ca": path("certs/ca.crt"), "cert": path("certs/admin.crt"), "key": path("certs/admin.key")}, address),
			d.open(t, fields{"ca": path("app/ca.crt"), "token_file": path("app/token")}, address))
	}
	wantAccess := func(when string) {
		for i, u := range users {
			if err := u.start("get", fields{"key": ann}).wait().Error; err != nil {
				t.Fatalf("%s, %s, with a %s: %+v", when, u.driver.library, []string{"certificate", "token"}[i%2], *err)
			}
		}
	}
	// A restart makes every client repeat its handshake.
	restart := func() {
		c.Kill9(0)
		c.Restart(0)
		admin("health", "--wait", proctest.WaitTimeout.String())
	}
	wantAccess("at the start")

	issueToken()
	admin("user", "revoke-token", firstToken)
	wantAccess("after the token's rotation")

	must(t, os.Truncate(path("app/ca.crt"), 0)) // a file that is being rewritten is empty for a moment
	restart()
	wantAccess("with an empty CA file")

	for _, name := range []string{"ca.crt", "ca.key", "admin.crt", "admin.key"} {
		replace("certs/"+name, "new/"+name)
	}
	replace("app/ca.crt", "new/ca.crt")
	restart()
	wantAccess("after the CA's rotation")
}
