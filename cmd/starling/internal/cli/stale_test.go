package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/memcluster"
)

// keyOwnedBy returns a partition key that both nodes own.
func keyOwnedBy(t *testing.T, db *client.Client, bucket string, nodes []*memcluster.Node) string {
	for i := 0; ; i++ {
		at, err := db.Locate(t.Context(), bucket, fmt.Append(nil, i))
		if err != nil {
			t.Fatal(err)
		}
		matches := 0
		for _, p := range at.Preference {
			if p.Owner && slices.ContainsFunc(nodes, func(n *memcluster.Node) bool { return n.Name == p.Name }) {
				matches++
			}
		}
		if matches == len(nodes) {
			return fmt.Sprint(i)
		}
	}
}

func TestCommandsWithOneOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 5)}
		db, err := client.Open(t.Context(), c.cluster.Addrs(), client.DialWith(c.cluster.Dial))
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		c.mustRun(t, "bucket", "create", "collections", "--conflict", "merge")
		c.mustRun(t, "bucket", "create", "counters", "--conflict", "counter")
		lost := c.cluster.Owners(t, []byte("k"))[1:]
		keys := strings.NewReplacer("KEY", keyOwnedBy(t, db, "default", lost),
			"MAP", keyOwnedBy(t, db, "collections", lost), "SUM", keyOwnedBy(t, db, "counters", lost))
		c.stdin = keys.Replace(`{"id":"KEY"}`)
		want := func(line string, code int, out, stderr string) {
			t.Helper()
			r := c.run(t, strings.Fields(keys.Replace(line))...)
			if r.code != code || !strings.Contains(r.out, out) || !strings.Contains(r.stderr, stderr) ||
				stderr == "" && strings.Contains(r.out+r.stderr, "stale") {
				t.Errorf("%s: got %+v, want the code %d, %q on stdout and %q on stderr", line, r, code, out, stderr)
			}
		}
		for _, line := range []string{"set KEY old", "set KEY old --sort b", "map set MAP tea 7", "counter add SUM 5"} {
			want(line+" -w all", cmdenv.ExitOK, "", "")
		}
		want("get KEY -o json", cmdenv.ExitOK, `"value":"old"`, "")
		for _, n := range lost {
			n.Stop()
		}
		time.Sleep(30 * time.Second)

		const warning = "is stale: too few of its owners answered"
		for line, out := range map[string]string{
			"get KEY": "old", "get KEY -o json": `"stale":true`, "get KEY KEY": "old", "get KEY KEY -o json": `"stale":true`,
			"map get MAP tea": "7", "element has MAP tea": "true", "element has MAP tea -o json": `{"found":true,"stale":true}`,
		} {
			want(line, cmdenv.ExitOK, out, warning)
		}
		for _, step := range []struct{ line, out string }{
			{"counter get SUM", "5"},
			{"query default KEY --count", "2"},
			{"query default KEY", "old"},
			{"scan default", "old"},
			{"export default -o json", `"old"`},
			{"element count MAP", "1"},
			{"element list MAP", "tea"},
			{"delete KEY", ""},
			{"delete SUM -b counters", ""},
			{"map remove MAP tea", ""},
		} {
			want(step.line, cmdenv.ExitNoQuorum, "", "-r one accepts the answer of one owner")
			want(step.line+" -r one", cmdenv.ExitOK, step.out, "")
		}
		want("delete KEY --all", cmdenv.ExitNoQuorum, "", "too few replicas are live") // its read is always strict
		want("delete KEY --all -r one", cmdenv.ExitOK, "1", "")
		want("query default KEY --count -r one", cmdenv.ExitOK, "0", "")
		want("counter get SUM -r one", cmdenv.ExitOK, "0", "")
		want("element has MAP tea -r one", cmdenv.ExitNotFound, "false", "")

		// A row is written like a set, but a counter's total needs the owners.
		want("import default - --partition-key id --retry-timeout 1s", cmdenv.ExitOK, "", "")
		want("get KEY -r one", cmdenv.ExitOK, c.stdin, "")
		want("counter add SUM 3", cmdenv.ExitOK, "", "")
		c.stdin = c.mustRun(t, "export", "counters", "-o", "json", "-r", "one")
		want("counter add SUM 1", cmdenv.ExitOK, "", "")
		want("import counters - --retry-timeout 1s", cmdenv.ExitNoQuorum, "", "-r one accepts the answer")
		want("import counters - -r one", cmdenv.ExitOK, "", "")

		// A restarted owner knows that it may be behind, so even its absent items and its totals are stale.
		for i := range c.cluster.Nodes {
			if !slices.Contains(lost, c.cluster.Nodes[i]) {
				c.cluster.Restart(t, i)
			}
		}
		time.Sleep(5 * time.Second)
		want("get KEY --sort b -r one", cmdenv.ExitNotFound, "", warning)
		want("counter get SUM -r one -o json", cmdenv.ExitOK, `{"number":3,"stale":true}`, warning)
	})
}
