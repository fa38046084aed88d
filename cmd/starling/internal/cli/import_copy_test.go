package cli

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// expectImport runs an import, and checks its exit code and that it prints the given messages.
func (c cli) expectImport(t *testing.T, args string, code int, messages ...string) {
	t.Helper()
	r := c.run(t, strings.Fields("import "+args)...)
	for _, message := range messages {
		if r.code != code || !strings.Contains(r.stderr, message) {
			t.Errorf("import %s: got exit %d, want %d and %q in: %s", args, r.code, code, message, r.stderr)
		}
	}
}

// startWithSource starts a node with the bucket b, which it names "source".
func startWithSource(t *testing.T, b client.Bucket) (cli, *client.Client) {
	c := startWithTables(t)
	admin, err := client.Open(t.Context(), c.cluster.Addrs(), client.DialWith(c.cluster.Dial))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { admin.Close() })
	b.Name = "source"
	if _, _, err := admin.CreateBucket(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	return c, admin
}

func checkCopiedDefinition(t *testing.T, admin *client.Client, name string, want client.Bucket) {
	t.Helper()
	got, err := cmdenv.FindBucket(t.Context(), admin, name)
	if err != nil || got == nil {
		t.Fatalf("bucket %s is missing: %v", name, err)
	}
	if got.Schema != want.Schema || got.Conflict != want.Conflict || !reflect.DeepEqual(got.Indexes, want.Indexes) {
		t.Errorf("got %+v, want %+v", *got, want)
	}
}

func TestImportCopiesTable(t *testing.T) {
	index := table.Index{
		Name: "by-n", Key: table.Key{Partition: []table.Attribute{{Name: "n", Type: attr.Number}}},
		Projection: table.Projection{ProjectionType: "KEYS_ONLY"},
	}
	want := table.Schema{
		Format: table.Format, Name: "copy", BillingMode: "PAY_PER_REQUEST", Indexes: []table.Index{index},
		Key: table.Key{Partition: []table.Attribute{{Name: "id", Type: attr.String}}},
	}
	source := want
	source.Name = "source"
	source.TTLAttribute = "n"
	source.Tags = map[string]string{"team": "a"}
	source.DeletionProtection = true
	bucket := client.Bucket{
		Conflict: client.ConflictLinearizable, Schema: source.Encode(),
		Indexes: []client.Index{{Name: index.Name, Fields: index.Fields()}},
	}
	synctest.Test(t, func(t *testing.T) {
		c, admin := startWithSource(t, bucket)
		c.mustRun(t, "set", "a", tableItem("1"), "-b", "source")
		line := c.mustRun(t, "export", "source", "-o", "json")
		line = strings.Replace(line, `"table":{`, `"table":{"Stream":{},"Encryption":{},"PointInTimeRecovery":true,`, 1)
		c.stdin = strings.Replace(line, `"partition_key":"a"`, `"partition_key":"b"`, 1) + line
		c.expectImport(t, "copy -", cmdenv.ExitFailed, "Created DynamoDB table", "line 1: the exported key does not match")
		bucket.Schema = want.Encode()
		checkCopiedDefinition(t, admin, "copy", bucket)
		if got := c.mustRun(t, "export", "copy"); got != tableItem("1")+"\n" {
			t.Errorf("the copy contains %s", got)
		}
		c.expectImport(t, "x -", cmdenv.ExitUsage, "3 to 255")
		c.expectImport(t, "default -", cmdenv.ExitOK, "is not a table", `Index "by-n" was not copied`)
		c.stdin = strings.Replace(line, table.Format, "dynamodb/2", 1)
		c.expectImport(t, "newer -", cmdenv.ExitUsage, "upgrade Starling")
		c.stdin = ""
		c.expectImport(t, "newer -", cmdenv.ExitOK, "was not created")
	})
}

func TestImportCopiesIndexesAndSchema(t *testing.T) {
	for _, schemaBytes := range []int{0, 10, 2000} {
		synctest.Test(t, func(t *testing.T) {
			bucket := client.Bucket{
				Conflict: client.ConflictSiblings, Schema: strings.Repeat("\xff", schemaBytes),
				Indexes: []client.Index{{Name: "ix", Fields: []client.IndexField{{Pointer: "/n/*", Type: client.IndexNumber}}}},
			}
			c, admin := startWithSource(t, bucket)
			c.mustRun(t, "set", "a", "{}", "-b", "source")
			c.mustRun(t, "set", "b", "{}", "-b", "source")
			c.stdin = c.mustRun(t, "export", "source", "-o", "json")
			c.expectImport(t, "copy -", cmdenv.ExitOK, "Imported 2 rows")
			checkCopiedDefinition(t, admin, "copy", bucket)

			_, c.stdin, _ = strings.Cut(c.stdin, "\n")
			c.expectImport(t, "copy -", cmdenv.ExitOK, "Imported 1 row")
			if schemaBytes > 1000 {
				c.expectImport(t, "part -", cmdenv.ExitUsage, "only in the first line")
				return
			}
			c.mustRun(t, "import", "part", "-")
			checkCopiedDefinition(t, admin, "part", bucket)
		})
	}
}

func TestExportOmitsStreamRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A table in an unknown format can be exported, and the server does not check writes to it.
		c, admin := startWithSource(t, client.Bucket{Conflict: client.ConflictLinearizable, Schema: `{"Format":"dynamodb/2"}`})
		for key, item := range map[string][]byte{"a": []byte(tableItem("1")), "deleted": nil} {
			value := tableitem.Join([]byte(`{"unpublished":1}`), item)
			for _, bucket := range []string{"source", "default"} {
				if _, err := admin.Set(t.Context(), bucket, client.Key{Partition: []byte(key)}, value); err != nil {
					t.Fatal(err)
				}
			}
		}
		if got := c.mustRun(t, "export", "default"); strings.Count(got, "unpublished") != 2 {
			t.Errorf("the values of a plain bucket were changed: %s", got)
		}
		for _, args := range []string{"", "-o raw", "--siblings all"} {
			if got := c.mustRun(t, strings.Fields("export source "+args)...); got != tableItem("1")+"\n" {
				t.Errorf("export %s printed %s", args, got)
			}
		}
		got := c.mustRun(t, "export", "source", "-o", "json")
		if strings.Count(got, "\n") != 1 || strings.Contains(got, "unpublished") {
			t.Errorf("export -o json printed %s", got)
		}
	})
}

func TestImportReplacesItemAtSiblingLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, admin := startWithSource(t, client.Bucket{})
		for n := range 100 {
			item := client.PutItem{Key: client.Key{Partition: []byte("hot")}, Value: fmt.Append(nil, n)}
			if err := admin.BatchPut(t.Context(), "source", []client.PutItem{item})[0].Err; err != nil {
				t.Fatal(err)
			}
		}
		want := c.mustRun(t, "export", "source", "--siblings", "all")
		c.stdin = c.mustRun(t, "export", "source", "-o", "json")
		c.expectImport(t, "source - --keep-siblings", cmdenv.ExitPrecondition, "TOO_MANY_SIBLINGS")
		c.expectImport(t, "source -", cmdenv.ExitOK, "1 replaced")
		if got := c.mustRun(t, "export", "source", "--siblings", "all"); got != want {
			t.Errorf("got the values %q, want %q", got, want)
		}
		c.stdin = `{"k":"hot"}` + "\n"
		c.expectImport(t, "source - --partition-key k", cmdenv.ExitOK, "1 replaced")
		if got := c.mustRun(t, "export", "source"); got != c.stdin {
			t.Errorf("got the values %q", got)
		}
	})
}
