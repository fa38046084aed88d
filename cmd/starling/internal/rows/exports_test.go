package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
)

// The files in testdata/exports come from the real programs. There, generate.py has the command for each
// file, VERSIONS has the programs' versions, and values.json has the table.
func readExport(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile("testdata/exports/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// optionsFromFlags converts flags, written as in a message, to options with the key field "id".
func optionsFromFlags(t *testing.T, flags string) Options {
	t.Helper()
	o := Options{KeyFields: []string{"id"}}
	for pair := range slices.Chunk(strings.Fields(flags), 2) {
		value := pair[1]
		if isEnclosedBy('\'')(value) || isEnclosedBy('"')(value) {
			value = value[1 : len(value)-1]
		}
		switch pair[0] {
		case "--escapes":
			o.Escapes = EscapeMode(value)
		case "--quotes":
			o.Quotes = QuoteMode(value)
		case "--format":
			o.Format = Format(value)
		case "--quote-char":
			o.QuoteChar = value
		case "--delimiter":
			o.Delimiter = value
		case "--null":
			o.Null = &value
		case "--columns":
			o.Columns = strings.Split(value, ",")
		case "--skip-rows":
			o.SkipLines, _ = strconv.Atoi(value)
		default:
			t.Fatalf("unknown flag %s", pair[0])
		}
	}
	return o
}

// readValues returns the valid rows of a file, and all warnings and errors as one text.
func readValues(file []byte, o Options) (values [][]byte, messages string) {
	r, err := Open(iotest.OneByteReader(bytes.NewReader(file)), o)
	for err == nil {
		var row Row
		row, err = r.Next()
		if messages += row.Warning; row.Err != nil {
			messages += row.Err.Error()
		} else if len(row.Value) > 0 {
			values = append(values, row.Value)
		}
	}
	if !errors.Is(err, io.EOF) {
		messages += err.Error()
	}
	return values, messages
}

// parseExportedRow removes the differences in notation between the programs and formats.
func parseExportedRow(t *testing.T, value []byte) (row map[string]any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(value))
	d.UseNumber()
	if err := d.Decode(&row); err != nil {
		t.Fatalf("%s: %v", value, err)
	}
	for column, v := range row {
		switch text, isText := v.(string); {
		case column == "bin":
			row[column] = strings.ToLower(strings.TrimPrefix(text, `\x`))
		case column == "doc" && isText:
			row[column] = parseExportedRow(t, []byte(text))
		case column == "id" || column == "big" || column == "price":
			row[column] = fmt.Sprint(v)
		}
	}
	return row
}

// outcome is the expected result of an import.
type outcome int

const (
	wrong          outcome = iota // only the message is checked
	refused                       // no row is read
	allRows                       // every row of the table
	plainRows                     // three rows with two columns and no awkward values
	nullIsEmpty                   // allRows, but the file has "" for the null
	nullWordIsNull                // allRows, but the file has a null for the string "NULL"
)

func expectedRows(t *testing.T, want outcome) (rows []map[string]any) {
	var values []json.RawMessage
	if err := json.Unmarshal(readExport(t, "values.json"), &values); err != nil {
		t.Fatal(err)
	}
	for _, value := range values {
		row := parseExportedRow(t, value)
		switch {
		case want == refused, want == plainRows && !slices.Contains([]any{"1", "14", "17"}, row["id"]):
			continue
		case want == plainRows:
			row = map[string]any{"id": row["id"], "name": row["name"]}
		case want == nullIsEmpty && row["name"] == nil:
			row["name"] = ""
		case want == nullWordIsNull && row["name"] == "NULL":
			row["name"] = nil
		}
		rows = append(rows, row)
	}
	return rows
}

const exportColumns = "--columns 'id,big,price,bin,doc,name' "

// exportCases follow each piece of advice: the flags in a message are those of a later case, for the same file
// or for the export that the message recommends. An empty message means that there must be none.
var exportCases = []struct {
	file, flags string
	want        outcome
	message     string
}{
	{"copy", "", wrong, "--columns"},
	{"copy", exportColumns, wrong, "--quotes none"},
	{"copy", exportColumns + "--quotes none", wrong, "--escapes postgres or --escapes mysql for COPY without CSV"},
	{"copy", exportColumns + "--escapes postgres", allRows, ""},
	{"copy-header", "--escapes postgres", allRows, ""},
	{"copy-delimiter", "--escapes postgres", refused, "--delimiter"},
	{"copy-delimiter", "--escapes postgres --delimiter ^", allRows, "otherwise add --quotes none"},
	{"copy-delimiter", "--escapes postgres --delimiter ^ --quotes none", allRows, ""},
	{"copy-null", "--escapes postgres --null nil", allRows, ""},
	{"copy-binary", "", refused, postgresExportHint},

	{"copy-csv", exportColumns + postgresCSVFlags, allRows, ""},
	{"copy-csv-header", "", nullIsEmpty, "use --null ''"},
	{"psql-unaligned", "", wrong, "--escapes none if backslashes are part of the text, as in PostgreSQL's CSV"},
	{"copy-csv-header", "--escapes postgres", wrong, "line 2: the file may be CSV"},
	{"copy-csv-header", "--escapes postgres --quotes csv", refused, postgresCSVFlags},
	{"copy-csv-header", postgresCSVFlags, allRows, ""},
	{"copy-csv-tab", "--escapes postgres", wrong, postgresCSVFlags},
	{"copy-csv-tab", postgresCSVFlags, allRows, ""},
	{"copy-csv-force", postgresCSVFlags, allRows, ""},
	{"copy-csv-delimiter", postgresCSVFlags, refused, "--delimiter"},
	{"copy-csv-delimiter", postgresCSVFlags + " --delimiter ^", allRows, ""},
	{"copy-csv-quote", postgresCSVFlags, wrong, `--quote-char "'"`},
	{"copy-csv-quote", postgresCSVFlags + ` --quote-char "'"`, allRows, ""},
	{"copy-csv-null", "--escapes none", wrong, `--null '\N'`},
	{"copy-csv-null", `--escapes none --null '\N'`, allRows, ""},

	{"psql-csv", "--escapes none", nullIsEmpty, "NULL is stored as a string"},
	{"psql-aligned", "", refused, postgresExportHint},
	{"psql-aligned-tuples", "--columns id,name", wrong, postgresExportHint},
	{"psql-expanded", "", refused, postgresExportHint},
	{"psql-html", "", refused, postgresExportHint},
	{"psql-unaligned", "", wrong, "counts 20 rows, but the file has 22"},
	{"psql-unaligned-plain", "", plainRows, "line 5 is the footer of psql"},
	{"psql-unaligned-plain", "--quotes none", plainRows, "line 5 is the footer of psql"},
	{"psql-unaligned-comma", "", plainRows, "the footer of psql"},
	{"psql-unaligned-tuples", "--columns id,name", plainRows, ""},

	{"psql-json", "--escapes none", allRows, ""},
	{"psql-json", "", allRows, ""},
	{"psql-json", "--escapes postgres", wrong, "omit --escapes"},
	{"psql-json-agg", "", allRows, ""},
	{"psql-json-header", "", refused, "psql -At or mysql -N --raw, or use --skip-rows 1"},
	{"psql-json-header", "--skip-rows 1", allRows, "the footer of psql"},
	{"psql-json-aligned", "", refused, "psql -At"},
	{"copy-json", "", wrong, "line 1 seems to have doubled backslashes"},
	{"copy-json", "--escapes postgres", allRows, ""},
	{"copy-json-agg", "", wrong, "--escapes postgres"},
	{"copy-json-agg", "--escapes postgres", allRows, ""},
	{"copy-json-csv", "", refused, "psql -At"},

	{"pg_dump", "", refused, "public.t, use --skip-rows 45 " + exportColumns + "--escapes postgres"},
	{"pg_dump", "--escapes postgres", refused, "--skip-rows 45"},
	{"pg_dump", "--skip-rows 45 " + exportColumns + "--escapes postgres", allRows, "the end marker"},
	{"pg_dump-inserts", "", refused, postgresExportHint},
	{"pg_dump-custom", "", refused, "pg_restore"},

	{"mysql-batch", "--quotes none", wrong, "use --null NULL"},
	{"mysql-batch", "--escapes mysql", wrong, "line 3: NULL is stored as a string; use --null NULL"},
	{"mysql-batch", "--escapes mysql --null NULL", nullWordIsNull, "CR is read as part of the last field"},
	{"mysql-batch-no-names", exportColumns + "--escapes mysql --null NULL", nullWordIsNull, "CR is read as part"},
	{"mysql-batch-blob", "--escapes mysql", refused, "HEX()"},
	{"mysql-raw", "--escapes none --quotes none --null NULL", wrong, "wrong number of fields"},
	{"mysql-table", "", refused, mysqlExportHint},
	{"mysql-vertical", "", refused, mysqlExportHint},
	{"mysql-xml", "", refused, mysqlExportHint},
	{"mysqldump", "", refused, mysqlExportHint},
	{"mysqldump-compact", exportColumns, refused, mysqlExportHint},
	{"mysqldump-tab", exportColumns + "--escapes mysql", allRows, "CR is read as part"},

	{"mysql-json", "", wrong, "line 5 seems to have doubled backslashes"},
	{"mysql-json", "--escapes mysql", allRows, ""},
	{"mysql-json-header", "", refused, "--skip-rows 1"},
	{"mysql-json-header", "--skip-rows 1 --escapes mysql", allRows, ""},
	{"mysql-json-raw", "--escapes none", allRows, ""},
	{"mysql-json-agg", "", wrong, "--escapes mysql"},
	{"mysql-json-agg", "--escapes mysql", allRows, ""},
	{"mysql-json-agg-raw", "--escapes none", allRows, ""},

	{"outfile", exportColumns + "--escapes mysql", allRows, "CR is read as part"},
	{"outfile-enclosed", exportColumns, wrong, "--escapes mysql"},
	{"outfile-enclosed", exportColumns + "--escapes mysql", wrong, "--quotes csv"},
	{"outfile-enclosed", exportColumns + "--escapes mysql --quotes csv", allRows, ""},
	{"outfile-quote", exportColumns + "--escapes mysql", wrong, "use --delimiter"},
	{"outfile-quote", exportColumns + "--escapes mysql --delimiter ^", wrong, `--quote-char "'"`},
	{"outfile-quote", exportColumns + `--escapes mysql --delimiter ^ --quote-char "'"`, allRows, ""},
	{"outfile-unescaped", exportColumns, wrong, "omit ESCAPED BY"},
	{"outfile-doubled", exportColumns, wrong, "omit ESCAPED BY"},
}

func TestDatabaseExports(t *testing.T) {
	for _, c := range exportCases {
		t.Run(c.file+" "+c.flags, func(t *testing.T) {
			values, messages := readValues(readExport(t, c.file+".txt"), optionsFromFlags(t, c.flags))
			if !strings.Contains(messages, c.message) || c.message == "" && messages != "" {
				t.Errorf("messages: got %q, want %q", messages, c.message)
			}
			if c.want == wrong {
				return
			}
			want := expectedRows(t, c.want)
			if len(values) != len(want) {
				t.Fatalf("got %d rows, want %d; %s", len(values), len(want), messages)
			}
			for i, value := range values {
				if !reflect.DeepEqual(parseExportedRow(t, value), want[i]) {
					t.Errorf("got %s, want %q", value, want[i])
				}
			}
		})
	}
}

func TestEveryDatabaseExportHasACase(t *testing.T) {
	hasCase := map[string]bool{}
	for _, c := range exportCases {
		hasCase[c.file+".txt"] = true
	}
	paths, _ := filepath.Glob("testdata/exports/*.txt")
	for _, path := range paths {
		if !hasCase[filepath.Base(path)] {
			t.Errorf("%s has no case", path)
		}
	}
}

// A file that is cut off inside a row must not yield a changed row without a message.
func TestTruncatedDatabaseExports(t *testing.T) {
	for _, c := range exportCases {
		if c.want != allRows || c.message != "" {
			continue
		}
		file, o := readExport(t, c.file+".txt"), optionsFromFlags(t, c.flags)
		intact, _ := readValues(file, o)
		for size := len(file) / 3; size < len(file)/3+130; size += 7 {
			values, messages := readValues(file[:size], o)
			if n := len(values); messages == "" && n > 0 && json.Valid(values[n-1]) && !bytes.Equal(values[n-1], intact[n-1]) {
				t.Errorf("%s, cut after %d bytes: got %s without a message", c.file, size, values[n-1])
			}
		}
	}
}
