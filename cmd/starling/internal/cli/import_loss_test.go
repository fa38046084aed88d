package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
	"github.com/starling-db/starling/test/memcluster"
)

// wantExport checks the values in a bucket, in sorted order and separated by spaces.
func (c cli) wantExport(t *testing.T, bucket, want string) {
	t.Helper()
	values := strings.Split(strings.TrimSpace(c.mustRun(t, "export", bucket, "--siblings", "all")), "\n")
	if slices.Sort(values); strings.Join(values, " ") != want {
		t.Errorf("bucket %s holds %s, want %s", bucket, values, want)
	}
}

// Each import fails, and then succeeds with the flag that its error names.
func TestImportFailsUnlessAFlagAcceptsLess(t *testing.T) {
	const first, second = `{"k":"a","v":"1"}`, `{"k":"b","v":"2"}`
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		for n, test := range []struct{ file, args, flag, before, after string }{
			{"k,v\na,0\na,1\n", "", "--allow-duplicate-keys", first, first},
			{"k,v\na,0\na,1\n", "", "--keep-siblings", first, `{"k":"a","v":"0"} ` + first + " " + first},
			{`{"k":1}` + "\n" + `{"K":"\u0031"}`, "", "--allow-duplicate-keys", `{"K":"\u0031"}`, `{"K":"\u0031"}`},
			{"k\tv\na\t1\nb\t2", "--escapes postgres", "--allow-partial", first, first + " " + second},
			{"k,v\na,1\nb,2", "--null=", "--allow-partial", first, first + " " + second},
			{"k\tv\na\t1\n\\.\nb\t2\n", "--escapes postgres", "--allow-partial", first, first},
			{"k\tv\na\t\"1\"\n", "", "--quotes csv", "", first},
			{"k\tv\na\t\"1\"\n", "", "--quotes none", "", `{"k":"a","v":"\"1\""}`},
			{"\"a\"\t\"1\"\n", "--columns k,v --escapes mysql", "--quotes csv", "", first},
			{"a;1,5\n", "--columns k,v", "--delimiter", "", `{"k":"a","v":"1,5"}`},
			{"k,title\na,1\n", "--columns k,v", "--skip-rows 1", "", first},
			{"k,1\n", "--columns k,v", "--skip-rows 0", "", `{"k":"k","v":"1"}`},
		} {
			bucket := fmt.Sprint("b", n)
			c.mustRun(t, "bucket", "create", bucket)
			c.stdin = test.file
			args := bucket + " - --partition-key k " + test.args
			c.expectImport(t, args, cmdenv.ExitFailed, test.flag)
			c.wantExport(t, bucket, test.before)
			if test.flag == "--delimiter" {
				test.flag += " ;"
			}
			c.expectImport(t, args+" "+test.flag, cmdenv.ExitOK, " 0 failed")
			c.wantExport(t, bucket, test.after)
		}
		c.expectImport(t, "b0 - --allow-duplicate-keys --keep-siblings", cmdenv.ExitUsage, "omit one")
		c.expectImport(t, "b0 - --siblings error", cmdenv.ExitUsage, "all or latest")
	})
}

func TestImportOfOrdinaryCSVNeedsNoFlag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1), stdin: "p,s,v\r\nab,c,NULL\r\na,bc,\"'x'\"\r\na,,a\\nb"}
		for range 2 {
			c.expectImport(t, "default - --partition-key p --sort-key s", cmdenv.ExitOK, "Imported 3 rows")
		}
		c.wantExport(t, "default", `{"p":"a","s":"","v":"a\\nb"} {"p":"a","s":"bc","v":"'x'"} {"p":"ab","s":"c","v":"NULL"}`)
	})
}

func TestImportDoesNotDropSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		schema := table.Schema{Format: table.Format, Key: table.Key{Partition: []table.Attribute{{Name: "id", Type: attr.String}}}}
		c.createWithSchema(t, "table", schema.Encode())
		c.mustRunLines(t, "bucket create lww --conflict lww", "bucket create linear --conflict linearizable")
		const single = `{"id":{"S":"b"}}`
		for _, put := range [][2]string{{"a", tableItem("1")}, {"a", tableItem("2")}, {"b", single}} {
			c.mustRun(t, "put", put[0], put[1])
			time.Sleep(time.Second)
		}
		c.stdin = c.mustRun(t, "export", "default", "-o", "json")
		for _, bucket := range []string{"lww", "linear", "table"} {
			c.expectImport(t, bucket+" -", cmdenv.ExitFailed, "add --siblings latest", "1 failed")
			c.wantExport(t, bucket, single)
		}
		for _, bucket := range []string{"lww", "linear", "table", "siblings"} {
			c.expectImport(t, bucket+" - --siblings latest", cmdenv.ExitOK, "For 1 item with siblings")
			c.wantExport(t, bucket, tableItem("2")+" "+single)
		}
	})
}

func TestImportOfTableChecksAllFiles(t *testing.T) {
	page := `{"Items":[` + tableItem("1") + `],"LastEvaluatedKey":` + tableItem("1") + "}"
	for _, test := range []struct {
		files                 map[string]string
		message, flag, stored string
	}{
		{
			map[string]string{"a": dynamoDBRow("10"), "b.gz": dynamoDBRow("2") + dynamoDBRow("1.0E1")},
			"b.gz: line 2: the row has the same key as", "--allow-duplicate-keys", "2 10",
		},
		{
			map[string]string{"a": dynamoDBRow("1"), "a.gz": dynamoDBRow("1") + dynamoDBRow("2")},
			"1 row repeats", "--allow-duplicate-keys", "1 2",
		},
		{map[string]string{"a": page, "b": dynamoDBRow("2")}, "a: the scan continues", "--allow-partial", "1 2"},
	} {
		dir := writeDynamoDBExport(t, test.files)
		synctest.Test(t, func(t *testing.T) {
			c := startWithTables(t, "orders")
			c.expectImport(t, "orders "+dir, cmdenv.ExitFailed, test.message, test.flag)
			c.wantTableItems(t, "orders", test.stored)
			c.expectImport(t, "orders "+dir+" "+test.flag, cmdenv.ExitOK, " 0 failed")
		})
	}
}

// The target table can have a shorter key than the exported one.
func TestImportChecksKeysOfFullExportInChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := startWithTables(t), newSourceTable(t)
		schema := table.Schema{Format: table.Format, Key: table.Key{Partition: []table.Attribute{{Name: "id", Type: attr.String}}}}
		c.createWithSchema(t, "orders", schema.Encode())
		s.put(1, 2)
		s.exportFull()
		s.exportChanges("NEW_IMAGE")
		c.expectImport(t, "orders "+s.root, cmdenv.ExitFailed, "1 row repeats")
	})
}

func TestResumedImportReportsSharedKeys(t *testing.T) {
	for _, test := range []struct {
		name       string
		copyLine   int // this line becomes a copy of line 1
		flags      []string
		duplicates int
	}{
		{"both before the interruption", 2, nil, 1},
		{"one on each side", 190, nil, 1},
		{"allowed", 190, []string{"--allow-duplicate-keys"}, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, lines := cli{cluster: memcluster.Start(t, 1)}, sampleLines(t)
				lines[test.copyLine-1] = lines[0]
				path := filepath.Join(t.TempDir(), "in.jsonl")
				if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
					t.Fatal(err)
				}
				args := append([]string{"import", "unicode", path, "--partition-key", "block", "--sort-key", "code",
					"--batch", "5", "--workers", "1", "-o", "json"}, test.flags...)
				interruptAfter100Puts(t, c.cluster, args)

				r := c.run(t, args...)
				var report struct {
					Duplicates int
					Complete   bool
				}
				if err := json.Unmarshal([]byte(r.out), &report); err != nil {
					t.Fatal(err)
				}
				succeeds := test.duplicates == 0
				if !strings.Contains(r.stderr, "Resuming") || (r.code == cmdenv.ExitOK) != succeeds ||
					report.Duplicates != test.duplicates || report.Complete != succeeds {
					t.Errorf("exit %d: %s%s", r.code, r.out, r.stderr)
				}
				if got := countItemsByVersions(t, c, "unicode"); got[1] != len(lines)-1 {
					t.Errorf("items by their number of versions: %v", got)
				}
			})
		})
	}
}
