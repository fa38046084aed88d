package rows

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

func TestOptionsAndSuspicions(t *testing.T) {
	const cutOff = "may have been cut off"
	list := func(names ...string) []string { return names }
	for name, c := range map[string]struct {
		file, flags string
		names       []string
		message     string
	}{
		"multibyte delimiter":  {"id§name\n1§a,b\n", "--delimiter §", list("a,b"), ""},
		"delimiter and sep=":   {"sep=;\nid^name\n1^a;b\n", "--delimiter ^", list("a;b"), ""},
		"delimiter is a quote": {"", `--delimiter "`, nil, "quotes or escapes fields"},
		"delimiter escapes":    {"", `--delimiter \ --escapes mysql`, nil, "quotes or escapes fields"},
		"delimiter of TSV":     {"", "--delimiter , --format tsv", nil, "contradicts"},
		"quoted header":        {"'id','name'\n1,'a''\r\"'\n", `--quote-char "'"`, list("a'\r\""), ""},
		"quoted CR":            {"'a\rb',1\n'c',2\n", `--quote-char "'" --columns name,id`, list("a\rb", "c"), ""},
		"quote in TSV":         {"id\tname\n1\t~a~\n2\t27\" b\n", "--quote-char ~", list("a", `27" b`), ""},
		"quote is a letter":    {"", "--quote-char a", nil, "punctuation mark"},
		"quote is a comma":     {"", "--quote-char ,", nil, "requires --delimiter"},
		"quote and no quotes":  {"", "--quote-char ~ --quotes none", nil, "contradicts"},
		"null has a delimiter": {"", "--null a,b --delimiter ,", nil, "invalid --null"},
		"delimiter for JSON":   {"{}\n", "--delimiter ,", nil, "--delimiter applies only"},
		"quote for JSON":       {"{}\n", "--quote-char ~", nil, "--quote-char applies only"},

		"quoted NULL":        {"id,name\n1,\"NULL\"\n", "", list("NULL"), ""},
		"NULL from Postgres": {"id\tname\n1\tNULL\n", "--escapes postgres", list("NULL"), ""},
		"NULL is confirmed":  {"id\tname\n1\tNULL\n", `--escapes mysql --null \N`, list("NULL"), ""},
		"CSV without quotes": {"id,name\n1,CORP\\tom\n", "--escapes postgres", list("CORP\tom"), postgresCSVFlags},
		"FORCE_QUOTE, tabs":  {"id\tname\n\"1\"\t\"a\"\n", "--escapes postgres", list(`"a"`), postgresCSVFlags},
		"footer and quotes":  {"id|name\n1|\"a\"\n(1 row)\n", "", list("a"), "quotation marks were removed"},
		"footer as a value":  {"id\n(5 rows)\n", "--format csv", list(""), ""},
		"footer in the file": {"id,name\n(0 rows)\n1,a\n", "", list("a"), "wrong number of fields"},

		"footer of an array": {`[{"name":"a"}]` + "\n(1 row)\n", "", list("a"), "run psql with -At"},
		"COPY with ESCAPE":   {"id,name\n" + `1,"27\" b"` + "\n", postgresCSVFlags, nil, "omit ESCAPE"},

		"cut dump":        {"id\tname\n1\tBuenos A", "--escapes postgres", nil, cutOff},
		"cut at a break":  {"id\tname\n1\ta\\\n", "--escapes mysql", nil, cutOff},
		"cut CSV":         {"id,name\n1,Buenos A", "--null ''", nil, cutOff},
		"cut in quotes":   {"id,name\n1,\"Buenos\nA", "", nil, cutOff},
		"cut between":     {"id,name\n1", "", nil, cutOff},
		"spaces last":     {"id,name\n1,a\n ", "", list("a"), ""},
		"typed by hand":   {"id,name\n1,a", "", list("a"), ""},
		"only the marker": {"id\tname\n1\ta\n\\.", "--escapes postgres", list("a"), ""},

		"path in JSON":      {`{"name":"C:\\new"}`, "", list(`C:\new`), ""},
		"proven plain JSON": {`{"name":"\n"}` + "\n" + `{"name":"\\n"}`, "", list("\n", `\n`), ""},
		"JSON with breaks":  {`{\n\t"name":\r\n"a\\n"}` + "\n" + `{"name":"b"}`, "--escapes postgres", list("a\n", "b"), ""},
	} {
		tableCase{c.file, optionsFromFlags(t, c.flags), c.names, c.message}.check(t, name)
	}
}

// FuzzEscapedJSON checks that any string survives row_to_json, COPY and an import. It also reads the string
// as a file, which must not panic.
func FuzzEscapedJSON(f *testing.F) {
	f.Add("a\\\"\n\\n")
	f.Add("--\n-- PostgreSQL database dump\nCOPY t (a) FROM stdin;\n")
	f.Add("id^name\n1^'a'\n(1 row)\n")
	f.Fuzz(func(t *testing.T, s string) {
		for _, flags := range []string{"", "--escapes mysql", `--delimiter ^ --quote-char "'" --null ''`} {
			readValues([]byte(s), optionsFromFlags(t, flags))
		}
		s = strings.ToValidUTF8(s, "")
		object, err := json.MarshalIndent(map[string]string{"name": s}, "", "\t")
		if err != nil {
			t.Fatal(err)
		}
		line := strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\t", `\t`).Replace(string(object))
		for _, file := range []string{line + "\n", "[" + line + "]\n"} {
			names, messages := readNames(t, bytes.NewReader([]byte(file)), Options{Escapes: EscapesPostgres})
			if !slices.Equal(names, []string{s}) || messages != "" {
				t.Errorf("%q: got %q, %s", file, names, messages)
			}
		}
	})
}
