package rows

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// readNames returns the field "name" of each row, and all warnings and errors as one text.
func readNames(t *testing.T, file io.Reader, o Options) (names []string, messages string) {
	t.Helper()
	o.KeyFields = []string{"id"}
	r, err := Open(file, o)
	for err == nil {
		var row Row
		row, err = r.Next()
		if messages += row.Warning; row.Err != nil {
			messages += row.Err.Error()
		} else if len(row.Value) > 0 {
			var object struct{ Name string }
			if err := json.Unmarshal(row.Value, &object); err != nil {
				t.Fatalf("%s: %v", row.Value, err)
			}
			names = append(names, object.Name)
		}
	}
	if !errors.Is(err, io.EOF) {
		messages += err.Error()
	}
	return names, messages
}

func TestTextIsPreserved(t *testing.T) {
	const (
		tsv       = "id\tname\n"
		openQuote = tsv + "1\t\"Left open\n2\tplain\n3\t12\"\n"
	)
	list := func(names ...string) []string { return names }
	for name, test := range map[string]struct {
		file    string
		options Options
		names   []string
		message string // empty: there must be none
	}{
		"TSV, inch mark":       {file: tsv + "1\t27\" monitor\n", names: list(`27" monitor`)},
		"TSV, quoted word":     {file: tsv + "1\t\"Blue\" Monday\n2\tb\n", names: list(`"Blue" Monday`, "b")},
		"TSV, unclosed quote":  {file: tsv + "1\t\"a\n2\tb\n", names: list(`"a`, "b")},
		"TSV, quote in header": {file: "id\tname\t5\"\n1\t\"a\"\tx\n", names: list(`"a"`)},
		"TSV, quotes over rows": {
			file: openQuote, message: "line 2: the quotation marks are ambiguous",
		},
		"TSV, and a short row": {
			file: tsv + "1\t\"a\n2\n3\t12\"\n", message: "--quotes csv",
		},
		"TSV, later plain quote": {
			file: tsv + "1\t\"a\"\n2\t27\" b\n", message: "line 2: the quotation marks are ambiguous",
		},
		"TSV, only enclosed":  {file: tsv + "1\t\"a, b\"\n", message: "--quotes none"},
		"TSV, doubled quote":  {file: tsv + "1\t\"a\"\n2\t\"27\"\" b\"\n", names: list("a", `27" b`)},
		"TSV, quoted newline": {file: tsv + "1\t\"a\nb\"\n2\tc\n", names: list("a\nb", "c")},
		"TSV, quoted tab":     {file: tsv + "1\t\"a\tb\"\n", names: list("a\tb")},
		"TSV, quoted header":  {file: "\"id\"\t\"name\"\n1\t\"a\"\n", names: list("a")},
		"TSV, row in a cell": {
			file: tsv + "1\t\"a\nb\tc\"\n2\t\"\"\"\"\n", message: "one quoted row or several rows",
		},
		"TSV, contradiction": {
			file: tsv + "1\t\"a\nb\"\n2\t\"c\" d\n", message: "line 2 is valid only if they enclose fields, " +
				"but line 4 is valid only if they are literal text",
		},
		"TSV, padded and empty": {file: "id\t x\t name\n1\t\t a\n", names: list("a")},
		"--quotes csv": {
			file: openQuote, options: Options{Quotes: QuotesCSV}, names: list("Left open\n2\tplain\n3\t12"),
		},
		"--quotes none": {
			file: "id,name\n1,\"a\"\n", options: Options{Quotes: QuotesNone}, names: list(`"a"`),
		},
		"--quotes for JSON": {file: "{}\n", options: Options{Quotes: QuotesNone}, message: "the file is JSON"},

		"CSV, inch mark": {file: "id,name\n1,27\" monitor\n", names: list(`27" monitor`)},
		"CSV, quoted word": {
			file: "id,name\n1,\"Blue\" Monday\n2,b\n", names: list("b"), message: "--quotes none",
		},
		"CR LF in a field":      {file: "id,name\r\n1,\"a\r\n\r\nb\r\"\r\n", names: list("a\r\n\r\nb\r")},
		"CR lines, CR in field": {file: "id,name\r1,\"a\rb\"\r2,c\r", names: list("a\rb", "c")},
		"CR lines, LF in field": {file: "id,name\r1,\"a\nb\"\r2,c\n", names: list("a\nb", "c")},
		"CR CR LF lines":        {file: "id,name\r\r\n1,a\r\r\n", names: list("a")},
		"newline in header":     {file: "\"a\nb\";id;name\nx;1;c\n", names: list("c")},
		"blank rows first":      {file: "\n;;\nid;name\n1;a\n", names: list("a")},
		"column named sep=":     {file: "sep=x,id,name\n0,1,a\n", names: list("a")},
		"repeated header": {
			file: "id,name\n1,a\n\ufeffid,name\n2,b\n", names: list("a", "b"), message: "repeats the header",
		},
		"generated name in use":  {file: "id,,column 2\n1,a,b\n", message: `duplicate column "column 2"`},
		"trailing comma, rows":   {file: "id,name\n1,a,\n", message: "trailing comma"},
		"trailing comma, header": {file: "id,name,\n1,a\n", names: list("a")},
		"title":                  {file: "Staff\nid;name\n1;a\n", message: "use --skip-rows 1"},
		"padded title":           {file: "\nStaff,\n,\nID,name\n1,a\n", message: "use --skip-rows 3"},
		"--skip-rows":            {file: "\"Staff\r\rid,name\r1,a\r", options: Options{SkipLines: 2}, names: list("a")},
		"--skip-rows for JSON":   {file: "# x\n{\"name\": \"a\"}\n", options: Options{SkipLines: 1}, names: list("a")},
		"--skip-rows too large":  {file: "id,name\n", options: Options{SkipLines: 2}, message: "skips the whole file"},
		"tar archive":            {file: "a.csv\x00\x00x,id,name\n0,1,a\n", message: "NUL"},

		"JSON, trailing comma":   {file: `[{"name": "a"},]`, names: list("a"), message: "trailing comma"},
		"JSON, cut after comma":  {file: `[{"name": "a"},`, names: list("a"), message: "unterminated JSON array"},
		"JSON, Latin-1":          {file: "[{\"name\": \"\xeb\"}]", message: "not UTF-8"},
		"JSON Lines, CR":         {file: "{\"name\": \"a\"}\r{\"name\": \"b\"}\r", names: list("a", "b")},
		"UTF-16, surrogate pair": {file: "\xfe\xff" + asUTF16("id,name\r1,") + "\xd8\x3d\xde\x00", names: list("😀")},
		"UTF-16, lone surrogate": {
			file: asUTF16("id,name\n1,") + "\xd8\x3d" + asUTF16("a\n"), message: "unpaired surrogate",
		},
		"UTF-16, truncated": {file: asUTF16("id,name\n1,a") + "\x00", message: "truncated"},
		"UTF-32":            {file: "\xff\xfe\x00\x00i\x00\x00\x00", message: "UTF-32"},
	} {
		for _, file := range []io.Reader{
			strings.NewReader(test.file), iotest.OneByteReader(strings.NewReader(test.file)),
		} {
			names, messages := readNames(t, file, test.options)
			if !slices.Equal(names, test.names) || !strings.Contains(messages, test.message) ||
				test.message == "" && messages != "" {
				t.Errorf("%s: got %q and %q, want %q and %q", name, names, messages, test.names, test.message)
			}
		}
	}
}

// asUTF16 encodes ASCII as big-endian UTF-16.
func asUTF16(ascii string) string { return "\x00" + strings.Join(strings.Split(ascii, ""), "\x00") }

// A quoting style detected from the start of a file must not silently merge rows later in the file.
func TestDetectedQuotingStopsAtMergedRows(t *testing.T) {
	filler := strings.Repeat("2\t"+strings.Repeat("x", 1<<10)+"\n", formatDetectionBytes>>10)
	file := "id\tname\n1\t\"a\"\"\"\n" + filler + "3\t\"open\n4\t12\"\n"
	names, messages := readNames(t, strings.NewReader(file), Options{})
	if len(names) != 1+formatDetectionBytes>>10 || !strings.Contains(messages, "one quoted row or several rows") {
		t.Errorf("%d rows, %q", len(names), messages)
	}
}

// Random tables must be read back unchanged if the quoting style is given. If it is auto-detected,
// the reader may instead stop with a message that mentions --quotes, but must not change a row.
func TestTablesRoundTrip(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for n := range 450 {
		plain := n%3 == 0
		alphabet := []string{"a", " ", `"`, `"`, ",", "é", "\t", "\n", "\r\n", "\r"}
		if plain {
			alphabet = alphabet[:6]
		}
		var want []string
		var file bytes.Buffer
		w := csv.NewWriter(&file)
		w.Comma = rune("\t\t,"[n%3])
		records := [][]string{{"id", "name"}}
		for range 1 + random.IntN(4) {
			var name string
			for range random.IntN(5) {
				name += alphabet[random.IntN(len(alphabet))]
			}
			want, records = append(want, name), append(records, []string{"1", name})
		}
		quotes := QuotesCSV
		if plain {
			quotes = QuotesNone
			for _, r := range records {
				file.WriteString(strings.Join(r, "\t") + "\n")
			}
		} else if err := w.WriteAll(records); err != nil {
			t.Fatal(err)
		}
		if got, messages := readNames(t, bytes.NewReader(file.Bytes()), Options{Quotes: quotes}); !slices.Equal(got,
			want) || messages != "" {
			t.Fatalf("%q with --quotes %s: got %q, %s", &file, quotes, got, messages)
		}
		// Plain text that has the exact form of an escaped field is indistinguishable from one.
		if plain && strings.Contains(file.String(), `""`) {
			continue
		}
		got, messages := readNames(t, bytes.NewReader(file.Bytes()), Options{})
		if strings.Contains(messages, "--quotes") {
			want = want[:min(len(got), len(want))]
		}
		if !slices.Equal(got, want) {
			t.Fatalf("%q: got %q, %s", &file, got, messages)
		}
	}
}
