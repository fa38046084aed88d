package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// The files come from the databases; see generate.py.
func TestDumpFiles(t *testing.T) {
	read := func(name string) []byte {
		data, err := os.ReadFile("testdata/dumps/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	var values []any
	if err := json.Unmarshal(read("values.json"), &values); err != nil {
		t.Fatal(err)
	}
	columns := []string{"id", "name"}
	for name, o := range map[string]Options{
		"postgres":            {Escapes: "postgres", Columns: columns},
		"postgres-comma":      {Escapes: "postgres", Columns: columns},
		"postgres-header":     {Escapes: "postgres"},
		"mysql":               {Escapes: "mysql", Columns: columns},
		"mysql-comma":         {Escapes: "mysql", Columns: columns},
		"mysql-crlf":          {Escapes: "mysql", Columns: columns},
		"mysql-enclosed":      {Escapes: "mysql", Columns: columns, Quotes: QuotesCSV},
		"mysql-enclosed-crlf": {Escapes: "mysql", Columns: columns, Quotes: QuotesCSV},
	} {
		file := read(name + ".txt")
		t.Run(name, func(t *testing.T) {
			r, err := Open(iotest.OneByteReader(bytes.NewReader(file)), o)
			if err != nil {
				t.Fatal(err)
			}
			for _, want := range values {
				var got struct{ Name any }
				row, err := r.Next()
				if err := errors.Join(err, row.Err, json.Unmarshal(row.Value, &got)); err != nil || got.Name != want {
					t.Errorf("line %d: got %s and %v, want %q", row.Line, row.Value, err, want)
				}
			}
			if row, err := r.Next(); !errors.Is(err, io.EOF) {
				t.Errorf("after the last row: got %+v and %v", row, err)
			}
		})
	}
}

func TestDumpSyntax(t *testing.T) {
	list := func(names ...string) []string { return names }
	with := func(mode EscapeMode, quotes QuoteMode) Options {
		return Options{Columns: list("id", "name"), Escapes: mode, Quotes: quotes}
	}
	postgres, mysql := with("postgres", ""), with("mysql", "")
	const codes = "1\t" + `\1011\7\08\x414\x9g\xg\303\xa9\f\Z\N\é` + "\n"
	for name, c := range map[string]tableCase{
		"PostgreSQL's codes": {codes, postgres, list("A1\a\x008A4\tgxgé\fZNé"), ""},
		"MySQL's codes":      {codes, mysql, list("10117\x008x414x9gxg303xa9f\x1aNé"), ""},
		"not UTF-8":          {"1\t\\xe9\n2\tb\n", postgres, list("b"), "is not UTF-8"},
		"last backslash":     {"1\ta\\", mysql, nil, "ends with an unescaped backslash"},
		"escaped line feed":  {"1,\\\n\ta\\\nb\n", postgres, list("a\nb"), ""},
		"CR LF":              {"1\ta\r\n2\tb\r\n", postgres, list("a", "b"), ""},
		"CR":                 {"1\ta\\\r\r2\tb\r", mysql, list("a\r", "b"), ""},
		"CR in a value":      {"1\ta\r\n2\tb\n", mysql, list("a\r", "b"), "only some rows end with CR LF"},
		"LF in a value":      {"1\ta\r\n\n2\tb\nc\r\n", mysql, list("a", "b\nc"), "the rows end with CR LF"},
		"commas in values":   {"1\ta,b\n", postgres, list("a,b"), ""},
		"spaces":             {"1\ta\n \t \n", postgres, list("a", " "), ""},
		"empty table":        {"\\.\n", postgres, nil, ""},
		"end marker":         {"1\ta\n\\.\n\n", postgres, list("a"), ""},
		"second table":       {"1\ta\n\\.\n\n2\tb\n", postgres, list("a"), "line 2 has the end marker"},
		"quotes":             {"1\t\"a\"\n", postgres, list(`"a"`), ""},
		"quotes refused":     {"1\ta\n", with("postgres", QuotesCSV), nil, "has no quotes"},
		"quotes suspected":   {"1,\"a\"\n", mysql, nil, "use --quotes csv"},
		"quotes after null":  {"1,\\N\n2,\"a\"\n", mysql, list(""), "use --quotes csv"},
		"quotes after text":  {"1,a\n2,\"b\"\n", mysql, list("a", `"b"`), ""},
		"quotes as text":     {"1,\"a\"\n", with("mysql", QuotesNone), list(`"a"`), ""},
		"the word NULL":      {"1,NULL\n2,\"NULL\"\n", with("mysql", QuotesCSV), list("", "NULL"), ""},
		"backslash":          {"1\t\\N\n2\t\\\\N\n", with("backslash", ""), list("", `\N`), ""},
		"missing flag":       {"1\t\\N\n", with("", ""), list(`\N`), "--escapes postgres or --escapes mysql"},
	} {
		c.check(t, name)
	}
}

func TestBlankLinesOfADumpAreData(t *testing.T) {
	two := Options{Columns: []string{"name", "id"}, Escapes: EscapesMySQL}
	for _, first := range []string{"\na", "\n\n", " \n a", "a\nb"} {
		for _, delimiter := range []string{"\t", ","} {
			file := first + delimiter + "1\r\nb" + delimiter + "2\r\n"
			tableCase{file, two, []string{first, "b"}, "the rows end with CR LF"}.check(t, file)
		}
	}
	tableCase{"\na\t1\n\n", two, []string{"a"}, ""}.check(t, "too few fields for a row")
	for _, mode := range []EscapeMode{EscapesPostgres, EscapesMySQL} {
		one := Options{Columns: []string{"name"}, Escapes: mode}
		tableCase{" \n\na\n", one, []string{" ", "", "a"}, ""}.check(t, string(mode))
	}
}

// FuzzMySQLDump checks that any text survives SELECT INTO OUTFILE and an import.
func FuzzMySQLDump(f *testing.F) {
	f.Add("\r\n\\", "\"\t\x00\r")
	f.Add("\r", "\r")
	f.Add("\n\n", "\\\n")
	f.Fuzz(func(t *testing.T, a, b string) {
		a, b = strings.ToValidUTF8(a, ""), strings.ToValidUTF8(b, "")
		for _, end := range []string{"\n", "\r\n"} {
			escape := strings.NewReplacer(`\`, `\\`, "\t", "\\\t", "\x00", `\0`, end[:1], `\`+end[:1]).Replace
			file := "1\t" + escape(a) + end + "2\t" + escape(b) + end + "3\tc" + end
			o := Options{Format: TSV, Columns: []string{"id", "name"}, Escapes: "mysql", Quotes: QuotesNone}
			names, messages := readNames(t, strings.NewReader(file), o)
			if len(file) < formatDetectionBytes && !slices.Equal(names, []string{a, b, "c"}) {
				t.Errorf("%q: got %q, %s", file, names, messages)
			}
		}
	})
}
