package cli

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/memcluster"
)

func TestImportCSVWithoutHeader(t *testing.T) {
	const file = `1,"a\nb \"c\""` + "\r\n"
	for name, test := range map[string]struct {
		file, flags    string
		code           int
		stderr, stored string
	}{
		"both flags": {
			file, "id --columns id,name --escapes cassandra", cmdenv.ExitOK, "", `{"id":"1","name":"a\nb \"c\""}`,
		},
		"nulls": {
			"1\t\\N\n\\N\ta\n", "id --columns id,name --escapes postgres", cmdenv.ExitFailed, "is null", `{"id":"1","name":null}`,
		},
		"no --escapes": {
			`1,a\"`, "id --columns id,name", cmdenv.ExitOK, "--escapes cassandra", `{"id":"1","name":"a\\\""}`,
		},
		"no --columns":   {"1,a\n2,b\n", "id", cmdenv.ExitFailed, "with --columns", ""},
		"no flags":       {"ann,Oslo\nbob,Lima\n", "x --partition-key=", cmdenv.ExitUsage, "with --columns", ""},
		"only one row":   {"1,a\n", "id", cmdenv.ExitFailed, "with --columns", ""},
		"numeric names":  {"1,2\na,b\n", "1", cmdenv.ExitOK, "with --columns", `{"1":"a","2":"b"}`},
		"Windows path":   {"id,p\n1,C:\\new\n", "id", cmdenv.ExitOK, "", `{"id":"1","p":"C:\\new"}`},
		"key is missing": {file, "id --columns a,b", cmdenv.ExitUsage, `"id" is not among the columns`, ""},
		"no names":       {file, "id --columns=", cmdenv.ExitUsage, "must not be empty", ""},
		"an empty name":  {file, "id --columns id,", cmdenv.ExitUsage, "must not be empty", ""},
		"equal names":    {file, "id --columns id,id", cmdenv.ExitUsage, "duplicate column", ""},
		"dialect": {
			"id^a^b\n1^'x^''y'^\n", "id --delimiter ^ --quote-char ' --null=", cmdenv.ExitOK, "", `{"id":"1","a":"x^'y","b":null}`,
		},
		"tab":             {"id\ta,b\n1\tc,d\n", `id --delimiter \t`, cmdenv.ExitOK, "", `{"id":"1","a,b":"c,d"}`},
		"long delimiter":  {file, "id --delimiter ||", cmdenv.ExitUsage, "must be one character", ""},
		"empty delimiter": {file, "id --delimiter=", cmdenv.ExitUsage, "must not be empty", ""},
		"empty quote":     {file, "id --quote-char=", cmdenv.ExitUsage, "use --quotes none", ""},
		"null for JSON":   {`{"id":1}`, "id --null=", cmdenv.ExitFailed, "--null applies only to CSV", ""},
		"escaped JSON":    {`{"id":1,"a":"\\n"}`, "id --escapes postgres", cmdenv.ExitOK, "", `{"id":1,"a":"\n"}`},
		"footer":          {"id|a\n1|b\n(1 row)\n", "id --quotes none", cmdenv.ExitOK, "footer", `{"id":"1","a":"b"}`},
		"unknown escapes": {file, "id --escapes c", cmdenv.ExitUsage, "must be cassandra", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cli{cluster: memcluster.Start(t, 1), stdin: test.file}
				r := c.run(t, strings.Fields("import default - --partition-key "+test.flags)...)
				if r.code != test.code || !strings.Contains(r.stderr, test.stderr) ||
					test.stderr == "" && strings.Contains(r.stderr, "--") {
					t.Errorf("exit %d, want %d with %q: %s", r.code, test.code, test.stderr, r.stderr)
				}
				if stored := strings.TrimSpace(c.mustRun(t, "export", "default")); stored != test.stored {
					t.Errorf("stored %s, want %s", stored, test.stored)
				}
			})
		})
	}
}
