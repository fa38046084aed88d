package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
)

// startWithUsers starts a node that enforces permissions. It returns the CLI of the admin user, and
// a function that returns the CLI of a user with a new token, and that token's ID.
func startWithUsers(t *testing.T, configure func(*config.Config)) (admin cli, as func(user string) (cli, string)) {
	t.Helper()
	c := config.Default()
	c.Name, c.Dir, c.Certs, c.BootstrapExpect, c.Partitions = "n1", t.TempDir(), filepath.Join(t.TempDir(), "c"), 1, 8
	c.ClientAddr, c.PeerAddr, c.GossipAddr, c.HTTPAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	configure(&c)
	cli{}.mustRun(t, "cert", "init", "--dir", c.Certs)
	addrs, _ := startNode(t, c)
	admin = cli{environ: []string{"STARLING_ADDR=" + addrs.Client, "STARLING_CERT_DIR=" + c.Certs}}
	admin.mustRun(t, "health", "--wait", "1m")
	return admin, func(user string) (cli, string) {
		r, file := admin.run(t, "user", "token", user, "--timeout", "1m"), filepath.Join(t.TempDir(), "token")
		id, hasID := strings.CutPrefix(strings.TrimSpace(r.stderr), "Token ID: ")
		if !hasID || len(strings.Fields(r.out)) != 1 {
			t.Fatalf("want only the token on stdout and its ID on stderr, got %+v", r)
		}
		if err := os.WriteFile(file, []byte(r.out), 0o600); err != nil {
			t.Fatal(err)
		}
		return cli{environ: append([]string{"STARLING_TOKEN_FILE=" + file}, admin.environ...)}, id
	}
}

func TestBulkCommandsNeedOnlyBucketPermissions(t *testing.T) {
	t.Parallel()
	admin, as := startWithUsers(t, func(*config.Config) {})
	admin.mustRun(t, "set", "t1:a", "old")
	admin.mustRun(t, "set", "t2:b", "other")
	for _, grant := range []string{"reader read", "tenant read --prefix t1:", "writer write --prefix t1:"} {
		admin.mustRun(t, strings.Fields("user grant -b default "+grant)...)
	}
	reader, _ := as("reader")
	tenant, _ := as("tenant")
	writer, _ := as("writer")

	const row = `{"k":"t1:a"}` + "\n"
	writer.stdin = row
	writer.mustRun(t, "import", "default", "-", "--partition-key", "k")
	writer.stdin = `{"k":"t2:b"}`
	began := time.Now()
	r := writer.run(t, "import", "default", "-", "--partition-key", "k", "--retry-timeout", "1m")
	if r.code != cmdenv.ExitPermission || time.Since(began) > 30*time.Second {
		t.Errorf("an import outside the prefix ended after %v with %+v", time.Since(began), r)
	}

	if out := reader.mustRun(t, "export", "default"); len(out) != len(row+"other\n") || !strings.Contains(out, row) {
		t.Errorf("the export of the bucket is %q", out)
	}
	for _, command := range []string{"export", "scan"} {
		if out := tenant.mustRun(t, command, "default", "--prefix", "t1:", "-o", "raw"); out != row {
			t.Errorf("%s of the prefix printed %q, want %q without a sibling", command, out, row)
		}
		if r := tenant.run(t, command, "default"); r.code != cmdenv.ExitPermission || r.out != "" {
			t.Errorf("%s of the bucket: %+v", command, r)
		}
	}

	file := filepath.Join(t.TempDir(), "out")
	if err := os.WriteFile(file, []byte("earlier export"), 0o600); err != nil {
		t.Fatal(err)
	}
	r = tenant.run(t, "export", "default", "--file", file, "--force")
	if got, err := os.ReadFile(file); r.code != cmdenv.ExitPermission || string(got) != "earlier export" {
		t.Errorf("after a refused export (%+v), the file contains %q: %v", r, got, err)
	}
	tenant.mustRun(t, "export", "default", "--file", file, "--force", "--prefix", "t1:")
	if got, err := os.ReadFile(file); string(got) != row {
		t.Errorf("after an export with --force, the file contains %q: %v", got, err)
	}
}

// A user with permission on a prefix watches it until the token is revoked.
func TestWatchEndsWhenTokenIsRevoked(t *testing.T) {
	long.Test(t)
	admin, as := startWithUsers(t, (&scenario{dir: t.TempDir()}).withArchive(t))
	admin.mustRun(t, "backup", "enable")
	admin.mustRun(t, "set", "t1:a", "existing")
	admin.mustRun(t, "set", "t2:a", "hidden")
	admin.mustRun(t, "user", "grant", "tenant", "read", "-b", "default", "--prefix", "t1:")
	tenant, id := as("tenant")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tenant.ctx = ctx
	done := make(chan runResult, 1)
	go func() { done <- tenant.run(t, "watch", "default", "--prefix", "t1:", "--from", "beginning") }()
	for range 8 { // the output is available only at the end, so keep writing for several seconds
		admin.mustRun(t, "set", "t1:b", "changed")
		admin.mustRun(t, "set", "t2:b", "hidden")
		time.Sleep(time.Second)
	}
	admin.mustRun(t, "user", "revoke-token", id)
	r := <-done
	if r.code != cmdenv.ExitPermission || !strings.Contains(r.stderr, id+" was revoked") ||
		!strings.Contains(r.out, "existing") || !strings.Contains(r.out, "changed") || strings.Contains(r.out, "t2:") {
		t.Errorf("the watch ended with %+v", r)
	}
}

func TestUntrustedNamesAreEscaped(t *testing.T) {
	c, _ := startWithUsers(t, func(*config.Config) {})
	const name, label = "job\x1b[2J", "x\x1b]0;title\a\nforged\u009b"
	token := strings.TrimSpace(c.mustRun(t, "lease", "acquire", name, "--label", label, "--ttl", "1h"))
	for _, args := range [][]string{
		{"show"}, {"show", name}, {"acquire", name}, {"renew", name, "--token", token},
		{"renew", name, "--token", "0000000000000001"},
	} {
		r := c.run(t, append([]string{"lease"}, args...)...)
		if out := r.out + r.stderr; strings.ContainsAny(out, "\x1b\a\u009b") || !strings.Contains(out, `\nforged`) {
			t.Errorf("lease %q printed %q", args, out)
		}
	}
	c.mustRun(t, "bucket", "create", "a; id")
	r := c.run(t, "bucket", "create", "a; id", "--conflict", "lww")
	if !strings.Contains(r.stderr, "starling bucket show 'a; id'") {
		t.Errorf("the suggested command does not quote the bucket: %s", r.stderr)
	}
}
