package cli

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

func TestImportPreservesText(t *testing.T) {
	const openQuote = "id\tname\n1\t\"Left open\n2\tplain\n3\tpipe of 12\"\n"
	for name, test := range map[string]struct {
		file   string
		flags  []string
		code   int
		stderr string
		names  []string // sorted
	}{
		"ambiguous TSV": {
			openQuote, nil, cmdenv.ExitFailed, "--quotes csv", nil,
		},
		"--quotes none": {
			openQuote, []string{"--quotes", "none"}, cmdenv.ExitOK, "", []string{`"Left open`, `pipe of 12"`, "plain"},
		},
		"--quotes csv": {
			openQuote, []string{"--quotes", "csv"}, cmdenv.ExitOK, "", []string{"Left open\n2\tplain\n3\tpipe of 12"},
		},
		"CR LF in a field": {"id,name\r\n1,\"one\r\ntwo\"\r\n", nil, cmdenv.ExitOK, "", []string{"one\r\ntwo"}},
		"title":            {"Staff,\n\nid,name\n1,Ann\n", nil, cmdenv.ExitFailed, "use --skip-rows 2", nil},
		"--skip-rows": {
			"Staff,\n\nid,name\n1,Ann\n", []string{"--skip-rows", "2"}, cmdenv.ExitOK, "", []string{"Ann"},
		},
		"trailing comma":   {"id,name\n1,Ann,\n", nil, cmdenv.ExitFailed, "trailing comma", nil},
		"comma after JSON": {"{\"id\": 1},\n", nil, cmdenv.ExitFailed, "trailing comma", nil},
		"unknown quoting":  {openQuote, []string{"--quotes", "single"}, cmdenv.ExitUsage, "must be csv or none", nil},
		"negative skip":    {openQuote, []string{"--skip-rows", "-1"}, cmdenv.ExitUsage, "negative", nil},
		"state for stdin":  {openQuote, []string{"--state", "s"}, cmdenv.ExitUsage, "cannot be resumed", nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cli{cluster: memcluster.Start(t, 1), stdin: test.file}
				r := c.run(t, append([]string{"import", "default", "-", "--partition-key", "id"}, test.flags...)...)
				if r.code != test.code || !strings.Contains(r.stderr, test.stderr) {
					t.Errorf("exit %d, want %d with %q: %s", r.code, test.code, test.stderr, r.stderr)
				}
				var names []string
				for line := range strings.Lines(c.mustRun(t, "export", "default")) {
					var row struct{ Name string }
					if err := json.Unmarshal([]byte(line), &row); err != nil {
						t.Fatal(err)
					}
					names = append(names, row.Name)
				}
				if slices.Sort(names); !slices.Equal(names, test.names) {
					t.Errorf("stored %q, want %q", names, test.names)
				}
			})
		})
	}
}

func TestImportKeepsConflictPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		for _, policy := range []string{"siblings", "lww", "linear"} {
			c.mustRun(t, "bucket", "create", policy, "--conflict", policy)
			c.mustRun(t, "put", "a", "1", "-b", policy)
			c.mustRun(t, "put", "b", "2", "-b", policy)
			c.stdin = c.mustRun(t, "export", policy, "-o", "json")
			if lines := strings.Count(c.stdin, "\n"); lines != 2 {
				t.Errorf("%s: the export of 2 items has %d lines", policy, lines)
			}
			c.mustRun(t, "import", policy+"-copy", "-")
			// Creating an existing bucket succeeds only if the settings are equal.
			c.mustRun(t, "bucket", "create", policy+"-copy", "--conflict", policy)
			if got := c.mustRun(t, "get", "b", "-b", policy+"-copy"); got != "2" {
				t.Errorf("%s: the copy has %q", policy, got)
			}
		}
		if r := c.run(t, "import", "lww", "-"); r.code != cmdenv.ExitOK ||
			!strings.Contains(r.stderr, "will keep its current policy (lww)") {
			t.Errorf("import into a bucket with another policy: exit %d: %s", r.code, r.stderr)
		}
		if r := c.run(t, "import", "lww", "-", "--keep-siblings"); r.code != cmdenv.ExitUsage {
			t.Errorf("--keep-siblings in an lww bucket: exit %d: %s", r.code, r.stderr)
		}
	})
}

func TestImportReportsDroppedValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		c.mustRun(t, "put", "short", "x", "--ttl", "1m")
		for _, value := range []string{"first", "second"} {
			c.mustRun(t, "put", "both", value)
			time.Sleep(time.Second)
		}
		c.stdin = c.mustRun(t, "export", "default", "-o", "json")
		time.Sleep(time.Minute)
		c.mustRun(t, "bucket", "create", "last", "--conflict", "lww")
		r := c.run(t, "import", "last", "-", "--siblings", "latest")
		for _, want := range []string{
			"Skipped 1 item that expired", "For 1 item with siblings, only the latest value was imported",
		} {
			if r.code != cmdenv.ExitOK || !strings.Contains(r.stderr, want) {
				t.Errorf("exit %d, want %q: %s", r.code, want, r.stderr)
			}
		}
		if got := c.mustRun(t, "export", "last"); got != "second\n" {
			t.Errorf("stored %q", got)
		}
	})
}

// An import finds a bucket that was created a moment ago, although its node does not list it yet.
func TestImportIntoANewBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3), stdin: `{"k":"a"}`}
		c.mustRun(t, "bucket", "create", "last", "--conflict", "lww")
		c.cluster.InterceptReplies(func(_ context.Context, _ string, m any) error {
			if list, ok := m.(*pb.ListBucketsResponse); ok {
				list.Buckets = nil
				c.cluster.InterceptReplies(nil)
			}
			return nil
		})
		c.mustRun(t, "import", "last", "-", "--partition-key", "k")
		c.mustRun(t, "get", "a", "-b", "last")
	})
}
