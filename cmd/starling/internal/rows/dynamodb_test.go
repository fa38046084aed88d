package rows

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
)

// readForTable returns the values in a file for the table "orders", and its warnings and error.
func readForTable(t *testing.T, file io.Reader) (values, messages string) {
	r, err := Open(file, Options{DynamoDBTable: "orders"})
	if err != nil {
		return "", err.Error()
	}
	defer r.Close()
	for count := 0; ; {
		row, err := r.Next()
		if errors.Is(err, io.EOF) {
			return values, messages
		}
		if err != nil {
			return values, messages + err.Error()
		}
		values += string(row.Value)
		messages += row.Warning
		if row.Warning == "" {
			count++
			if row.Number != count {
				t.Fatalf("row %d has the number %d", count, row.Number)
			}
		}
	}
}

var expandItems = strings.NewReplacer(
	"@a", `{"id":{"S":"a"}}`, "@b", `{"id":{"S":"b"}}`,
	"+a", `{"PutRequest":{"Item":{"id":{"S":"a"}}}}`, "+b", `{"PutRequest":{"Item":{"id":{"S":"b"}}}}`,
).Replace

var envelopeTests = []struct{ file, values, message string }{
	{"{\r\n \"Items\": [\r\n@a,\r\n@b],\"Count\":2,\"ConsumedCapacity\":null}", "@a@b", ""},
	{`{"ConsumedCapacity":{"a":[1]},"Count":1,"Items":[@a],"NextToken":null}`, "@a", ""},
	{`{"Items":[],"Count":0}`, "", ""},
	{`{"Items":[@a],"NextToken":"x"} {"Items":[@b]}`, "@a@b", ""},
	{`[{"Items":[@a]},{"Items":[@b],"LastEvaluatedKey":@b}]`, "@a@b", "later pages"},
	{`{"Items":[@a,]}`, "@a", "trailing comma"},
	{`{"Items":[@a]} @b`, "@a", `field "id" does not belong`},
	{`{"Items":[@a]} 1`, "@a", "expected a JSON object"},
	{`{"orders":[+a,+b]}`, "+a+b", ""},
	{`{"RequestItems":{"arn:aws:dynamodb:r:1:table/orders":[+a]},"ReturnConsumedCapacity":"NONE"}`, "+a", ""},
	{`{"old":[+a,+b]}`, "+a+b", `table "old" into orders`},
	{`{"Items":[+a],"orders":[+b],"users":[+a]}`, "+b", "Skipped"},
	{`{"users":[+a],"orders":[]}`, "", "Skipped"},
	{`{"users":[+a],"carts":[+b]}`, "", "no requests for table orders"},
	{`{"users":[+a]} {"carts":[+b]}`, "", "no requests for table orders"},
	{`{"users":[+a]} {"orders":[+b]}`, "+b", "Skipped"},
	{`{"old":[+a]} {"old":[+b]}`, "+a+b", `table "old" into orders`},
	// These items merely have attributes with special names.
	{`{"Count":{"N":"1"},"Items":{"L":[]}}`, `{"Count":{"N":"1"},"Items":{"L":[]}}`, ""},
	{`{"RequestItems":{"L":[{"S":"a"}]}}`, `{"RequestItems":{"L":[{"S":"a"}]}}`, ""},
}

func TestEnvelopes(t *testing.T) {
	for _, test := range envelopeTests {
		text := expandItems(test.file)
		for _, file := range []string{text, "\ufeff" + text, asUTF16(text)} {
			values, messages := readForTable(t, iotest.OneByteReader(strings.NewReader(file)))
			unexpected := test.message == "" && messages != ""
			if values != expandItems(test.values) || unexpected || !strings.Contains(messages, test.message) {
				t.Errorf("%q: got %s and %q", file, values, messages)
			}
		}
	}
}

func TestTruncatedEnvelopesFail(t *testing.T) {
	for _, file := range []string{`{"Items":[@a,@b],"Count":2}`, `[{"orders":[+a]},{"RequestItems":{"orders":[+b]}}]`} {
		file = expandItems(file)
		for n := strings.Index(file, ":[") + 2; n < len(file); n++ {
			if _, messages := readForTable(t, strings.NewReader(file[:n])); !strings.Contains(messages, "truncated") {
				t.Errorf("%s: got %q", file[:n], messages)
			}
		}
	}
}

// largeList returns a list of the given number of elements, after the text prefix.
func largeList(prefix string, count int) io.Reader {
	element := `{"PutRequest":{"Item":{"id":{"S":"` + strings.Repeat("x", 64<<10) + `"}}}}`
	parts := []io.Reader{strings.NewReader(prefix + element)}
	for range count - 1 {
		parts = append(parts, strings.NewReader(","), strings.NewReader(element))
	}
	return io.MultiReader(append(parts, strings.NewReader("]}"))...)
}

func TestLargeEnvelopesAreStreamed(t *testing.T) {
	liveBytes := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	const count = maxRowBytes>>16 + 50
	before := liveBytes()
	r, err := Open(largeList(`{"orders":[`, count), Options{DynamoDBTable: "orders"})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for n := range count {
		if row, err := r.Next(); err != nil || row.Err != nil {
			t.Fatalf("row %d: %v, %v", n, err, row.Err)
		}
	}
	if growth := liveBytes() - before; growth > 8<<20 {
		t.Errorf("the reader holds %d bytes", growth)
	}
}

func TestRequestsForRenamedTableExceedMemory(t *testing.T) {
	const count = maxHeldBytes>>17 + 2
	concatenated := func(table string) io.Reader {
		return io.MultiReader(largeList(`{"`+table+`":[`, count), largeList(`{"`+table+`":[`, count))
	}
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	want, _ := readForTable(t, concatenated("orders"))
	if got, messages := readForTable(t, concatenated("other")); got != want || len(got) < maxHeldBytes {
		t.Errorf("got %d bytes and %q, want %d bytes", len(got), messages, len(want))
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("temporary files: %v, %v", left, err)
	}
	t.Setenv("TMPDIR", filepath.Join(dir, "missing"))
	if got, messages := readForTable(t, concatenated("other")); got != "" || !strings.Contains(messages, "failed to buffer") {
		t.Errorf("without a temporary directory: got %d bytes and %q", len(got), messages)
	}
}

func FuzzEnvelopes(f *testing.F) {
	for _, test := range envelopeTests {
		f.Add(expandItems(test.file))
	}
	f.Fuzz(func(t *testing.T, file string) { readForTable(t, strings.NewReader(file)) })
}
