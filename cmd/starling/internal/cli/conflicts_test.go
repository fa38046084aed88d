package cli

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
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
