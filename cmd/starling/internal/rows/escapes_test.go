package rows

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"
)

// tableCase is a file with the values of its column "name".
type tableCase struct {
	file    string
	options Options
	names   []string
	message string // empty: there must be none
}

func (c tableCase) check(t *testing.T, name string) {
	t.Helper()
	names, messages := readNames(t, iotest.OneByteReader(strings.NewReader(c.file)), c.options)
	if !slices.Equal(names, c.names) || !strings.Contains(messages, c.message) || c.message == "" && messages != "" {
		t.Errorf("%s: got %q and %q, want %q and %q", name, names, messages, c.names, c.message)
	}
}

func readCassandraFile(t testing.TB, name string) []byte {
	data, err := os.ReadFile("testdata/cassandra/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// The files come from Python's CSV writer, with the settings of cqlsh.
func TestCassandraFiles(t *testing.T) {
	var values []string
	if err := json.Unmarshal(readCassandraFile(t, "values.json"), &values); err != nil {
		t.Fatal(err)
	}
	columns := []string{"id", "name", "active"}
	for _, c := range []struct {
		file    string
		mode    EscapeMode
		message string
	}{
		{"python3.9.csv", EscapesCassandra, ""},
		{"python3.9.csv", EscapesBackslash, ""},
		{"python3.10.csv", EscapesCassandra, "read as escaped twice"},
		{"python3.10.csv", EscapesDouble, ""},
	} {
		file, name := string(readCassandraFile(t, c.file)), c.file+", "+string(c.mode)
		tableCase{file, Options{Columns: columns, Escapes: c.mode}, values, c.message}.check(t, name)
		tableCase{"id,name,active\r\n" + file, Options{Escapes: c.mode}, values, c.message}.check(t, name+", header")
		_, messages := readNames(t, strings.NewReader(file), Options{})
		if !strings.Contains(messages, "--columns") || !strings.Contains(messages, "--escapes cassandra") {
			t.Errorf("%s without flags: %s", c.file, messages)
		}
	}
}

func TestEscapes(t *testing.T) {
	const hint = "line 2 seems to have backslash escapes"
	list := func(names ...string) []string { return names }
	for name, c := range map[string]struct {
		rows    string
		mode    EscapeMode
		names   []string
		message string
	}{
		"drive":           {`1,C:\temp\new` + "\n" + `2,"C:\temp\"`, "", list(`C:\temp\new`, `C:\temp\`), ""},
		"share":           {`1,\\server\share`, "", list(`\\server\share`), ""},
		"directory":       {`1,"dir\"` + "\n" + `2,dir\`, "", list(`dir\`, `dir\`), ""},
		"JSON in a field": {`1,"{""a"":""x\ny""}"`, "", list(`{"a":"x\ny"}`), ""},
		"missing flag":    {`1,"a\nb"`, "", list(`a\nb`), hint},
		"missing, quote":  {`1,27\" b`, "", list(`27\" b`), hint},
		"missing, fatal":  {`1,"a,\""` + "\n2,b", "", nil, hint},
		"none":            {`1,"a\nb"`, EscapesNone, list(`a\nb`), ""},

		"delimiter":      {`1,a\,b`, EscapesBackslash, list("a,b"), ""},
		"code points":    {`1,\xe9\u20ac\U0001f600`, EscapesBackslash, list("é€😀"), ""},
		"unknown escape": {`1,C:\dir` + "\n2,b", EscapesBackslash, list("b"), "field 2: invalid escape"},
		"short code":     {`1,\x4`, EscapesBackslash, nil, "invalid character code"},
		"surrogate":      {`1,\ud800`, EscapesBackslash, nil, "invalid character code"},
		"last backslash": {`1,a\`, EscapesBackslash, nil, "ends with an unescaped backslash"},
		"escaped once":   {`1,"a\nb"`, EscapesDouble, nil, "check that --escapes matches"},

		"only quotes":      {`1,"a, \"b\""`, EscapesCassandra, list(`a, "b"`), ""},
		"needless quotes":  {`1,"a\\nb"`, EscapesCassandra, list(`a\nb`), ""},
		"no evidence":      {`1,"a,\\nb"`, EscapesCassandra, nil, "line 2: the backslashes are ambiguous; use"},
		"all quoted":       {`"1","a\\nb"`, EscapesCassandra, nil, "the backslashes are ambiguous; use"},
		"contradiction":    {`1,C:\\dir`, EscapesCassandra, nil, "the backslashes are ambiguous; use"},
		"real line breaks": {"1,\"a\r\n" + `\\\\"` + "\n" + `2,\\\\`, EscapesCassandra, list("a\r\n\\", `\`), "twice"},
	} {
		tableCase{"id,name\n" + c.rows + "\n", Options{Escapes: c.mode}, c.names, c.message}.check(t, name)
	}
	tableCase{"1\t\"a\\tb\"\n2\t\\\"c\n", Options{Columns: list("id", "name"), Escapes: EscapesCassandra},
		list("a\tb", `"c`), ""}.check(t, "TSV")
	tableCase{"{}\n", Options{Escapes: EscapesCassandra}, nil, "the file is JSON"}.check(t, "JSON")
}

// copyTo encodes a field as cqlsh does, on Python 3.10 or later if mode is EscapesDouble.
func copyTo(value string, mode EscapeMode) string {
	var b strings.Builder
	for _, c := range value {
		switch i := strings.IndexRune("\\\n\r\t", c); {
		case i >= 0:
			b.WriteString(`\` + `\nrt`[i:i+1])
		case c < ' ' || c >= 0x7f && c <= 0xa0:
			fmt.Fprintf(&b, `\x%02x`, c)
		default:
			b.WriteRune(c)
		}
	}
	field, needQuotes := b.String(), `,\`
	if mode == EscapesDouble {
		field, needQuotes = strings.ReplaceAll(field, `\`, `\\`), ","
	}
	quoted := strings.ContainsAny(field, needQuotes)
	field = strings.ReplaceAll(field, `"`, `\"`)
	if quoted {
		return `"` + field + `"`
	}
	return field
}

// FuzzEscapes checks that any text survives COPY TO and an import, and that detection never picks the
// wrong style. It also reads the text itself as a file, which must not panic.
func FuzzEscapes(f *testing.F) {
	f.Add(`a,\n`, "\"\\\x00\r\n")
	f.Add(string(readCassandraFile(f, "python3.10.csv")), "")
	f.Fuzz(func(t *testing.T, a, b string) {
		o := Options{Columns: []string{"id", "name"}}
		for _, o.Escapes = range []EscapeMode{
			EscapesUnset, EscapesBackslash, EscapesDouble, EscapesCassandra, EscapesPostgres, EscapesMySQL,
		} {
			readNames(t, bytes.NewReader([]byte(a+b)), o)
		}
		if !utf8.ValidString(a) || !utf8.ValidString(b) || len(a)+len(b) > formatDetectionBytes/8 {
			return
		}
		for _, style := range []EscapeMode{EscapesBackslash, EscapesDouble} {
			file := "1," + copyTo(a, style) + "\r\n2," + copyTo(b, style) + "\r\n"
			for _, o.Escapes = range []EscapeMode{style, EscapesCassandra} {
				names, messages := readNames(t, strings.NewReader(file), o)
				if !slices.Equal(names, []string{a, b}) && !strings.Contains(messages, "backslashes are ambiguous; use") {
					t.Errorf("%q with --escapes %s: got %q, %s", file, o.Escapes, names, messages)
				}
			}
		}
	})
}
