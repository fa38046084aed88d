//go:build unix

package proctest

import (
	"context"
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/workload"
)

// TestCARotation rotates a cluster's CA under load, following docs/operate/security.md. No request
// may fail and no node may be marked dead. Afterward, certificates from the old CA must be
// rejected, even on established connections. One node never has the CA key and uses join tokens
// instead.
func TestCARotation(t *testing.T) {
	long.Test(t)
	c := newUnstarted(t, Options{Nodes: 3})
	old, next := c.makeCerts("init", "--cluster", c.Name), c.makeCerts("init", "--cluster", c.Name)
	var dirs []string
	for i := range c.Size() {
		if i < 2 {
			dirs = append(dirs, copyToTempDir(t, old, "ca.crt", "ca.key"))
		} else {
			dirs = append(dirs, c.newJoinTokenDir(old, c.Node(i).Name))
		}
		c.Node(i).Args = append(c.Node(i).Args, "--certs", dirs[i], "--client-tls", "accept") // probes do not use TLS
	}
	c.Restart(c.AllIndexes()...)
	c.WaitReady()

	users := copyToTempDir(t, old, "ca.crt", "admin.crt", "admin.key")
	var failed atomic.Int64
	l := c.startMixedLoad(t, &failed, withTLS(t, users))
	oldCertDir := copyToTempDir(t, old, "ca.crt", "admin.crt", "admin.key")
	appendFile(t, filepath.Join(next, "ca.crt"), filepath.Join(oldCertDir, "ca.crt"))
	oldCertClient := c.Client(withTLS(t, oldCertDir))
	_, err := oldCertClient.Ring(t.Context())
	must(t, err)

	healthWithNewCA := func() (string, error) { // succeeds if the nodes' certificates are from the new CA
		return c.runCLI("health", "--addr", strings.Join(probe.ClientAddrs(c.Servers), ","), "--cert-dir", next)
	}
	for i, step := range []func(dir string){
		func(dir string) { appendFile(t, filepath.Join(next, "ca.crt"), filepath.Join(dir, "ca.crt")) },
		func(dir string) {
			name := "ca.key"
			if dir == users {
				copyFile(t, filepath.Join(next, "admin.crt"), filepath.Join(dir, "admin.crt"))
				name = "admin.key"
			}
			copyFile(t, filepath.Join(next, name), filepath.Join(dir, name))
		},
		func(dir string) { copyFile(t, filepath.Join(next, "ca.crt"), filepath.Join(dir, "ca.crt")) },
	} {
		step(users)
		for n, dir := range dirs {
			const line = "loaded new certificates"
			node := c.Node(n)
			numReloads := strings.Count(node.ReadLog(), line)
			switch {
			case n < 2:
				step(dir)
			case i == 1:
				copyFile(t, filepath.Join(c.newJoinTokenDir(next, node.Name), "join.token"), filepath.Join(dir, "join.token"))
			}
			must(t, node.Signal(syscall.SIGHUP))
			c.Within(WaitTimeout, node.Name+" reads its certificates",
				func() bool { return strings.Count(node.ReadLog(), line) > numReloads })
			time.Sleep(time.Second) // run the workload while the nodes have mixed certificates
		}
		if out, err := healthWithNewCA(); (err == nil) != (i > 0) {
			t.Errorf("step %d: nodes have certificates of the new CA: %v, %s", i+1, err, out)
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if _, err := oldCertClient.Ring(ctx); err == nil {
		t.Error("a client certificate from the old CA is still accepted")
	}
	run := &history.Run{Buckets: workload.Buckets(), Ops: l.Finish()}
	if n := failed.Load(); n > 0 {
		t.Errorf("%d calls failed", n)
	}
	const stateChanged = `msg="peer state changed" `
	for i := range c.Size() {
		for line := range strings.Lines(c.Node(i).ReadLog()) {
			// Requests may be late on a busy machine, but no connection may fail.
			if strings.Contains(line, stateChanged) && (strings.Contains(line, "to=dead") || strings.Contains(line, "connection failed")) {
				t.Errorf("%s marked a live node dead or lost its connection: %s", c.Node(i).Name, line)
			}
		}
	}
	cl := c.Client(withTLS(t, users))
	must(t, workload.ReadFinalStates(t.Context(), cl, run))
	checkHistory(t, run)
	t.Log(history.Summarize(run))

	must(t, os.Remove(filepath.Join(dirs[2], "join.token"))) // the node has stored its certificate
	countChanges := func() int { return strings.Count(c.Node(0).ReadLog(), stateChanged) }
	numChanges := countChanges()
	c.Terminate(WaitTimeout, 2)
	c.Within(WaitTimeout, "n1 logs that n3 has stopped", func() bool { return countChanges() > numChanges })
	c.Restart(2)
	c.WaitReady()

	oldCANode, member := c.makeCerts("node", "n1", "--dir", old), c.makeCerts("node", "n1", "--dir", next)
	for i := range c.Size() {
		for _, addr := range []string{c.Node(i).Peer, c.Node(i).Gossip} {
			for dir, want := range map[string]bool{oldCANode: false, member: true} {
				cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "node.crt"), filepath.Join(dir, "node.key"))
				must(t, err)
				if open := acceptsCert(t, addr, &cert); open != want {
					t.Errorf("%s at %s accepts the certificate in %s: got %v, want the opposite", c.Node(i).Name, addr, dir, open)
				}
			}
		}
	}
}

// newJoinTokenDir returns a new directory that contains only a join token for the named node. The token can
// be redeemed at either of the first two nodes.
func (c *Cluster) newJoinTokenDir(certs, node string) string {
	c.t.Helper()
	dir := c.t.TempDir()
	token, err := c.runCLI("cert", "token", "--dir", certs, "--name", node,
		"--addr", c.Node(0).Client+","+c.Node(1).Client, "--host", "127.0.0.1", "-o", "raw")
	if err != nil {
		c.t.Fatalf("make a token: %v: %s", err, token)
	}
	token, _, _ = strings.Cut(token, "\n") // drop the note that the token works only on this machine
	if err := os.WriteFile(filepath.Join(dir, "join.token"), []byte(token), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return dir
}

func withTLS(t *testing.T, dir string) client.Option {
	t.Helper()
	security, err := client.LoadTLS(dir)
	must(t, err)
	return client.WithTLS(security)
}

// copyToTempDir copies the named files from dir into a new temporary directory, which it returns.
func copyToTempDir(t *testing.T, dir string, files ...string) string {
	t.Helper()
	to := t.TempDir()
	for _, name := range files {
		copyFile(t, filepath.Join(dir, name), filepath.Join(to, name))
	}
	return to
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	must(t, err)
	must(t, os.WriteFile(to, text, 0o600))
}

func appendFile(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(to)
	must(t, err)
	more, err := os.ReadFile(from)
	must(t, err)
	must(t, os.WriteFile(to, append(text, more...), 0o600))
}
