package cli

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestConflictsAfterPartition causes a last-write-wins conflict with a network partition, and
// checks that the CLI, the console and the metrics report it.
func TestConflictsAfterPartition(t *testing.T) {
	long.Test(t)
	c := testcluster.New(t, testcluster.Options{
		Nodes: 3, Console: servercmd.NewConsole, IgnoreUnrelatedGoroutines: true,
	})
	run := cli{environ: []string{"STARLING_ADDR=" + c.ClientAddr(2)}}
	run.mustRun(t, "bucket", "create", "last", "--conflict", "lww")
	key := client.NewKey("<b>secret\x1b[0m\n", "\xff")
	put := func(from *client.Client, w client.Level) {
		c.Eventually("a write", func() bool {
			_, err := from.Put(t.Context(), "last", key, nil, client.W(w))
			if err != nil {
				t.Logf("retrying a write at level %v: %v", w, err)
				time.Sleep(time.Second)
			}
			return err == nil
		})
	}
	minority, majority := c.ClientAt(0), c.ClientAt(1)
	put(client.Through(c.Conn(0)), client.All) // node 0 must learn of the bucket before it is isolated
	c.Isolate(0)
	c.Eventually("failure detection", func() bool { return c.Liveness(0, 1) == pb.Liveness_LIVENESS_DEAD })
	put(minority, client.One)
	put(majority, client.One)
	time.Sleep(time.Second) // a shorter divergence is not a conflict
	c.Heal()
	c.WaitReady()
	c.Eventually("a conflict", func() bool {
		return strings.Contains(run.mustRun(t, "debug", "conflicts", "-b", "last"), "secret")
	})

	fetch := func(node int, path string) string {
		resp, err := http.Get("http://" + c.HTTPAddr(node) + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(body)
	}
	check := func(output, want, forbidden string) {
		t.Helper()
		if !regexp.MustCompile(want).MatchString(output) || regexp.MustCompile(forbidden).MatchString(output) {
			t.Errorf("the output must match %q but not %q:\n%s", want, forbidden, output)
		}
	}
	check(run.mustRun(t, "debug", "conflicts"), `last +[1-9]`, "secret|default")
	check(run.mustRun(t, "debug", "conflicts", "-b", "last"), regexp.QuoteMeta(`"<b>secret\x1b[0m\n"/"\xff"`), "\x1b")
	check(run.mustRun(t, "debug", "conflicts", "-b", "last", "-o", "json"), `"sort_key_base64": ?"/w=="`, "\x1b")
	check(fetch(2, "/conflicts"), `"Conflicts" class="n">[1-9]`, "secret")
	check(fetch(2, "/conflicts?bucket=last"), `form=hex.*sort=ff.*&lt;b&gt;secret`, "<b>secret|\x1b")
	check(fetch(0, "/metrics")+fetch(1, "/metrics")+fetch(2, "/metrics"),
		`starling_lww_conflicts_total\{bucket="last"\} [1-9]`, `<b>secret|lww_conflicts_total\{bucket="default"`)
}

// TestSiblingsAreReported checks that the view permission shows the reads that return siblings, but no key.
func TestSiblingsAreReported(t *testing.T) {
	addrs, certs := startTLSNode(t)
	admin := cli{environ: []string{"STARLING_ADDR=" + addrs.Client, "STARLING_CERT_DIR=" + certs}}
	admin.mustRun(t, "bucket", "create", "notes")
	admin.mustRun(t, "put", "secret\x1b", "one", "-b", "notes")
	admin.mustRun(t, "get", "secret\x1b", "-b", "notes")
	check := func(output, want, forbidden string) {
		t.Helper()
		if !regexp.MustCompile(want).MatchString(output) || regexp.MustCompile(forbidden).MatchString(output) {
			t.Errorf("the output must match %q but not %q:\n%s", want, forbidden, output)
		}
	}
	check(admin.mustRun(t, "debug", "conflicts"), "no reads with siblings", "notes")
	check(admin.run(t, "doctor").out, "nodes", "sibling")
	admin.mustRun(t, "put", "secret\x1b", "two", "-b", "notes")
	admin.run(t, "get", "secret\x1b", "-b", "notes")
	check(admin.mustRun(t, "debug", "conflicts", "-b", "notes"), `2 +"secret\\x1b"`, "\x1b|last-write-wins")
	check(strings.Join(strings.Fields(admin.mustRun(t, "debug", "conflicts", "-b", "notes", "-o", "json")), ""),
		`^{"buckets":\[\],"samples":\[\],"missing":\[\],"siblings":{"buckets":\[{"bucket":"notes","reads":1,.*"values":2`, "\x1b")

	admin.mustRun(t, "user", "grant", "ann", "view")
	tokenFile := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(tokenFile, []byte(tokenFor(t, admin, "ann")), 0o600); err != nil {
		t.Fatal(err)
	}
	viewer := cli{environ: append(admin.environ, "STARLING_TOKEN_FILE="+tokenFile)}
	check(viewer.mustRun(t, "debug", "conflicts"), `notes +1 `, "secret")
	check(viewer.run(t, "doctor").out, `ok +siblings +1 read returned siblings in bucket notes.*\n.*choosing\.md`, "secret")
	refused := viewer.run(t, "debug", "conflicts", "-b", "notes")
	check(refused.out+refused.stderr, "read permission", "secret")
}

// tokenFor returns a token of user, which a new node can issue only once it has its keys.
func tokenFor(t *testing.T, admin cli, user string) string {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if result := admin.run(t, "user", "token", user); result.code == cmdenv.ExitOK {
			return strings.TrimSpace(result.out)
		}
	}
	t.Fatal("the node has no keys for tokens")
	return ""
}
