package cli

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
	"github.com/starling-db/starling/test/memcluster"
)

// startWithTables starts a node with tables whose keys are the string "id" and the number "n".
func startWithTables(t *testing.T, names ...string) cli {
	c := cli{cluster: memcluster.Start(t, 1)}
	schema := table.Schema{Format: table.Format, Key: table.Key{
		Partition: []table.Attribute{{Name: "id", Type: attr.String}},
		Sort:      []table.Attribute{{Name: "n", Type: attr.Number}},
	}}
	for _, name := range names {
		c.createWithSchema(t, name, schema.Encode())
	}
	return c
}

// createWithSchema creates a linearizable bucket that has a schema.
func (c cli) createWithSchema(t *testing.T, name, schema string) {
	t.Helper()
	admin, err := client.Open(t.Context(), c.cluster.Addrs(), client.DialWith(c.cluster.Dial))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	b := client.Bucket{Name: name, Conflict: client.ConflictLinearizable, Schema: schema}
	if _, _, err := admin.CreateBucket(t.Context(), b); err != nil {
		t.Fatal(err)
	}
}

func tableItem(n string) string   { return fmt.Sprintf(`{"id":{"S":"a"},"n":{"N":%q}}`, n) }
func dynamoDBRow(n string) string { return `{"Item":` + tableItem(n) + "}\n" }

// writeDynamoDBExport returns a directory with the given files, and compresses those named *.gz.
func writeDynamoDBExport(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		path, content := filepath.Join(dir, name), bytes.NewBufferString(text)
		if strings.HasSuffix(name, ".gz") {
			content.Reset()
			w := gzip.NewWriter(content)
			fmt.Fprint(w, text)
			_ = w.Close() // writing to a Buffer cannot fail
		}
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content.Bytes(), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestImportTableFromDirectoryAndRoundTrip(t *testing.T) {
	dir := writeDynamoDBExport(t, map[string]string{
		"manifest-summary.json": `{"exportArn":"arn"}`,
		"data/a.json.gz":        dynamoDBRow("10.0") + dynamoDBRow("0"),
		"data/b.json.gz":        "",
		"data/c.json":           "\ufeff" + strings.ReplaceAll(dynamoDBRow("-1")+dynamoDBRow("x"), "\n", "\r\n"),
		"data/d.json.gz":        `{"Item": {"n": {"N": "9"}, "id": {"S": "a"}}}`,
	})
	synctest.Test(t, func(t *testing.T) {
		c := startWithTables(t, "orders", "raw", "json")
		r := c.run(t, "import", "orders", dir, "--format", "dynamodb")
		if r.code != cmdenv.ExitFailed || !strings.Contains(r.stderr, "c.json: line 2: invalid DynamoDB item") {
			t.Errorf("exit %d: %s", r.code, r.stderr)
		}
		if got := c.mustRun(t, "get", "a", "--sort", "10", "-b", "orders"); strings.TrimSpace(got) != tableItem("10") {
			t.Errorf("get printed %s", got)
		}
		want := strings.Join([]string{tableItem("-1"), tableItem("0"), tableItem("9"), tableItem("10"), ""}, "\n")
		for _, output := range []string{"raw", "json"} {
			c.stdin = c.mustRun(t, "export", "orders", "-o", output)
			c.mustRun(t, "import", output, "-")
			if got := c.mustRun(t, "export", output); got != want {
				t.Errorf("copied with -o %s: got\n%swant\n%s", output, got, want)
			}
		}
	})
}

func TestImportTableResumesDirectory(t *testing.T) {
	dir := writeDynamoDBExport(t, map[string]string{"a": "{}\n", "b": "{}\n", "c": "\x1f\x8b\x08"})
	synctest.Test(t, func(t *testing.T) {
		c := startWithTables(t, "orders")
		expect := func(want string) {
			t.Helper()
			if r := c.run(t, "import", "orders", dir); r.code != cmdenv.ExitFailed || !strings.Contains(r.stderr, want) {
				t.Errorf("exit %d, want %q in: %s", r.code, want, r.stderr)
			}
		}
		expect("resume after row 2") // the truncated gzip file stops the import
		expect("0 failed")
		if err := os.Remove(filepath.Join(dir, "a")); err != nil {
			t.Fatal(err)
		}
		expect("belongs to a different import")
	})
}

func TestImportTableRejectsOtherInput(t *testing.T) {
	dir := writeDynamoDBExport(t, map[string]string{"id/manifest-files.json": ""})
	truncated := t.TempDir()
	if err := os.WriteFile(filepath.Join(truncated, "a.json.gz"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		c := startWithTables(t, "orders")
		c.mustRun(t, "put", "a", tableItem("1"))
		c.mustRun(t, "put", "b", "text")
		exported, valid := c.mustRun(t, "export", "default", "-o", "json"), dynamoDBRow("1")
		for _, test := range []struct{ args, stdin, want string }{
			{"orders -", `$ion_1_0 {Item:{id:"a",n:1.}}`, "Amazon Ion"},
			{"orders -", "{\n\"exportArn\": \"arn\"\n}", "manifest"},
			{"orders -", `{"itemCount":1,"dataFileS3Key":"a"}`, "manifest"},
			{"orders -", `{"Metadata":{"WriteTimestampMicros":{"N":"1"}},"Keys":{}}`, "incremental"},
			{"orders -", `{"Item":{"id":{"S":"a"}}}`, `"n" is missing`},
			{"orders -", `{"Item":null}`, "invalid DynamoDB item"},
			{"orders -", `{"id":"a","n":1}`, "invalid DynamoDB item"},
			{"orders -", "id,n\na,1\n", "not a JSON object"},
			{"orders -", exported, "key does not match"},
			{"orders -", exported, "invalid DynamoDB item"},
			{"orders - --partition-key id", valid, "--partition-key does not apply"},
			{"orders - --quotes csv", valid, "--quotes does not apply"},
			{"orders - --columns a,b", valid, "--columns does not apply"},
			{"orders - --escapes none", valid, "--escapes does not apply"},
			{"orders - --format csv", valid, "--format csv does not apply"},
			{"orders - --keep-siblings", valid, "--keep-siblings requires"},
			{"default - --format dynamodb", valid, "not a DynamoDB table"},
			{"missing - --format dynamodb", valid, "requires a table"},
			{"orders " + truncated, "", "a.json.gz is empty"},
			{"default " + dir, "", "is a directory"},
			{"orders " + dir, "", "directory of one export"},
			{"orders " + filepath.Join(dir, "id"), "", "no data files"},
		} {
			c.stdin = test.stdin
			r := c.run(t, strings.Fields("import "+test.args)...)
			if r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, test.want) {
				t.Errorf("%+v: exit %d: %s", test, r.code, r.stderr)
			}
		}
		if got := c.mustRun(t, "export", "orders"); got != "" {
			t.Errorf("rejected rows were stored: %s", got)
		}
	})
}

// If a table with an unreadable schema were treated as a plain bucket, commands would use keys and
// values in the wrong encoding.
func TestCommandsRejectUnreadableTableSchema(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1), stdin: `{"id":"a"}`}
		c.createWithSchema(t, "newer", `{"Format":"dynamodb/2"}`)
		c.createWithSchema(t, "extended", `{"Unknown":1,"Format":"dynamodb/1"}`)
		for _, bucket := range []string{"newer", "extended"} {
			for _, args := range [][]string{{"import", bucket, "-", "--partition-key", "id"}, {"get", "1", "--bucket", bucket}} {
				if r := c.run(t, args...); r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, "table schema") {
					t.Errorf("%q: exit %d: %s", args, r.code, r.stderr)
				}
			}
		}
		c.createWithSchema(t, "plain", `{"Format":"other"}`)
		c.mustRun(t, "import", "plain", "-", "--partition-key", "id")
	})
}

func TestImportTableKeepsItemsOlderThanAnIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithTables(t)
		key := func(name string) table.Key {
			return table.Key{Partition: []table.Attribute{{Name: name, Type: attr.String}}}
		}
		schema := table.Schema{Format: table.Format, Key: key("id"), Indexes: []table.Index{
			{Name: "by-email", Key: key("email"), Projection: table.Projection{ProjectionType: "ALL"}},
		}}
		c.createWithSchema(t, "users", schema.Encode())
		c.stdin = `{"id":{"S":"no email"}}` + "\n"
		for i, email := range []string{`"S":"valid"`, `"NULL":true`, `"S":""`, `"N":"7"`} {
			c.stdin += fmt.Sprintf(`{"email":{%s},"id":{"S":"%d"}}`+"\n", email, i)
		}
		for _, name := range []string{"users", "copy"} {
			var report struct{ Rows, Unindexed int }
			if err := json.Unmarshal([]byte(c.mustRun(t, "import", name, "-", "-o", "json")), &report); err != nil {
				t.Fatal(err)
			}
			if report.Rows != 5 || report.Unindexed != 3 {
				t.Errorf("%s: got %+v, want 5 rows, of which 3 are unindexed", name, report)
			}
			c.stdin = c.mustRun(t, "export", name, "-o", "json")
		}
	})
}
