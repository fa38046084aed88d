package cli

import (
	"archive/zip"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
)

// writeConfigFile writes the settings that differ from the defaults, and returns the file's path.
func writeConfigFile(t *testing.T, c config.Config) string {
	t.Helper()
	var text strings.Builder
	defaults := config.Default().Text()
	for i, s := range c.Text() {
		if s != defaults[i] {
			fmt.Fprintf(&text, "%s: %q\n", s[0], s[1])
		}
	}
	file := filepath.Join(t.TempDir(), "starling.yaml")
	if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// shopConfig returns the settings of a one-node cluster whose certificate directory has the CA key.
func shopConfig(t *testing.T) config.Config {
	t.Helper()
	c := testConfig(t, "n1")
	c.Cluster, c.Certs = "shop", filepath.Join(t.TempDir(), "ca")
	c.BootstrapExpect, c.Partitions = 1, 8
	cli{}.mustRun(t, "cert", "init", "--cluster", c.Cluster, "--dir", c.Certs)
	return c
}

// startAndConnect starts a node, waits until it is ready, and returns the admin user's CLI.
func startAndConnect(t *testing.T, c config.Config, caDir string) (admin cli, stop func()) {
	t.Helper()
	addrs, stop := startNode(t, c)
	admin = cli{environ: []string{"STARLING_ADDR=" + addrs.Client, "STARLING_CERT_DIR=" + caDir}}
	admin.mustRun(t, "health", "--wait", "1m")
	return admin, stop
}

func TestDoctorNodeWithTLS(t *testing.T) {
	t.Parallel()
	withCAKey := shopConfig(t)
	withNodeCert := withCAKey
	withNodeCert.Dir, withNodeCert.Certs = t.TempDir(), filepath.Join(t.TempDir(), "node")
	cli{}.mustRun(t, "cert", "node", "n1", "--dir", withCAKey.Certs, "--out", withNodeCert.Certs)
	for _, c := range []config.Config{withCAKey, withNodeCert} {
		doctor := "doctor node --config " + writeConfigFile(t, c)
		cli{}.wantLine(t, doctor, cmdenv.ExitOK, "all startup checks passed")
		_, stop := startAndConnect(t, c, withCAKey.Certs)
		stop()
		cli{}.wantLine(t, doctor, cmdenv.ExitOK, "all startup checks passed")
	}

	withNodeCert.Name = "n2"
	cli{}.wantLine(t, "doctor node --config "+writeConfigFile(t, withNodeCert), cmdenv.ExitCheckFailed, `issued to node "n1"`)
	identity, err := os.ReadFile(filepath.Join(withNodeCert.Dir, "STARLING"))
	if err != nil || !strings.Contains(string(identity), `"n1"`) {
		t.Errorf("the check renamed the node: %s, %v", identity, err)
	}
}

func TestDoctorNodeDoesNotRedeemJoinToken(t *testing.T) {
	t.Parallel()
	c := shopConfig(t)
	token := cli{}.mustRun(t, "cert", "token", "--name", "n1", "--dir", c.Certs, "--addr", unusedAddr(t))
	c.Certs = t.TempDir()
	if err := os.WriteFile(filepath.Join(c.Certs, "join.token"), []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cli{ctx: ctx}.wantLine(t, "doctor node --config "+writeConfigFile(t, c), cmdenv.ExitOK, "all startup checks passed")
	c.Name = "n2"
	cli{ctx: ctx}.wantLine(t, "doctor node --config "+writeConfigFile(t, c), cmdenv.ExitCheckFailed, `this node is "n2"`)
}

func TestDiagnosticsWithTLSAndUsers(t *testing.T) {
	t.Parallel()
	c := shopConfig(t)
	admin, _ := startAndConnect(t, c, c.Certs)
	admin.mustRunLines(t, "set k v", "user grant viewer view", "user grant operator operate")
	for _, user := range []cli{admin, admin.asUser(t, "viewer"), admin.asUser(t, "operator")} {
		user.mustRunLines(t, "health", "status", "hints", "debug slow", "debug conflicts", "cluster status")
		r := user.run(t, "doctor")
		for _, symptom := range []string{"permission", "FORBIDDEN", "UNAUTHENTICATED", "requires TLS", "x509"} {
			if r.out == "" || strings.Contains(r.out+r.stderr, symptom) {
				t.Errorf("doctor could not check everything: %+v", r)
			}
		}
	}

	file := filepath.Join(t.TempDir(), "bundle.zip")
	admin.asUser(t, "operator").mustRun(t, "debug", "bundle", file)
	bundle, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = bundle.Close() }()
	missing, _ := fs.ReadFile(bundle, "missing.txt") // absent if nothing is missing
	for _, part := range []string{"metrics", "log", "readyz"} {
		if found, _ := fs.Glob(bundle, "*/*/"+part+"*"); len(found) == 0 {
			t.Errorf("the bundle has no %s; missing.txt says: %s", part, missing)
		}
	}
}

func TestForgottenClusterName(t *testing.T) {
	t.Parallel()
	c := shopConfig(t)
	forgotten := c
	forgotten.Cluster = config.Default().Cluster
	n, err := node.Start(t.Context(), node.Options{Config: forgotten})
	if err == nil {
		_ = n.Close(t.Context())
	}
	if err == nil || !strings.Contains(err.Error(), "--cluster shop") {
		t.Errorf("a start without --cluster returned %v", err)
	}

	// Without certificates, nothing reveals the slip, and the directory records the name.
	forgotten.Certs, forgotten.BootstrapExpect = "", 0
	_, stop := startNode(t, forgotten)
	stop()
	admin, _ := startAndConnect(t, c, c.Certs)
	admin.mustRunLines(t, "set k v")
}

func TestMemberStartsWithCAOfOtherName(t *testing.T) {
	t.Parallel()
	c := shopConfig(t)
	certs := c.Certs
	c.Cluster, c.Certs = "store", ""
	_, stop := startAndConnect(t, c, "")
	stop()
	c.Certs = certs
	startNode(t, c)
}
