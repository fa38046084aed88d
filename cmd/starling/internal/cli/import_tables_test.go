package cli

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// The choice of a table spans the input, whether it is a directory or concatenated files.
func TestImportStoresOnlyTheTargetsItems(t *testing.T) {
	batch := func(table, n string) string { return fmt.Sprintf(`{%q:[{"PutRequest":%s}]}`, table, dynamoDBRow(n)) }
	scan := func(n string) string { return `{"Items":[` + tableItem(n) + `]}` }
	for name, test := range map[string]struct {
		files         []string
		want, message string
	}{
		"other table first":  {[]string{batch("users", "1"), batch("orders", "2")}, "2", `Skipped the requests`},
		"other table last":   {[]string{batch("orders", "1"), batch("users", "2")}, "1", `Skipped the requests`},
		"scan of the target": {[]string{batch("users", "1"), scan("2")}, "2", `Skipped the requests`},
		"renamed table":      {[]string{batch("old", "1"), batch("arn:aws:dynamodb:r:1:table/old", "2")}, "1 2", `"old" into orders`},
		"only others":        {[]string{batch("users", "1"), batch("carts", "2")}, "", "no requests for table orders"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeDynamoDBExport(t, map[string]string{"a.json": test.files[0], "b.json.gz": test.files[1]})
			for _, input := range []string{dir, "-"} {
				synctest.Test(t, func(t *testing.T) {
					c := startWithTables(t, "orders")
					c.stdin = strings.Join(test.files, "\n")
					code := cmdenv.ExitOK
					if test.want == "" {
						code = cmdenv.ExitFailed
					}
					c.expectImport(t, "orders "+input, code, test.message)
					c.wantTableItems(t, "orders", test.want)
				})
			}
		})
	}
}

func (c cli) wantTableItems(t *testing.T, table, numbers string) {
	t.Helper()
	var want string
	for n := range strings.FieldsSeq(numbers) {
		want += tableItem(n) + "\n"
	}
	if got := c.mustRun(t, "export", table); got != want {
		t.Errorf("table %s holds\n%swant\n%s", table, got, want)
	}
}

// Scans and bare items do not name their table, so only the file names tell them apart.
func TestImportSkipsFilesNamedAfterOtherTables(t *testing.T) {
	dir := writeDynamoDBExport(t, map[string]string{
		"Users.json.gz": dynamoDBRow("1"), "orders.json": dynamoDBRow("2"), "more.json": dynamoDBRow("3"),
	})
	synctest.Test(t, func(t *testing.T) {
		c := startWithTables(t, "orders", "users", "all")
		c.expectImport(t, "orders "+dir, cmdenv.ExitOK, "Skipped", "Users.json.gz")
		c.wantTableItems(t, "orders", "2 3")
		c.expectImport(t, "all "+dir, cmdenv.ExitOK, "Imported 3 rows")

		c.stdin = c.mustRun(t, "export", "orders", "-o", "json") + c.mustRun(t, "export", "all", "-o", "json")
		c.expectImport(t, "users -", cmdenv.ExitFailed, "2 rows repeat the key")
		c.expectImport(t, "users - --allow-duplicate-keys", cmdenv.ExitOK, `several buckets, such as "orders" and "all"`)
	})
}
