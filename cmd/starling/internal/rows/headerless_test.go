package rows

import (
	"strings"
	"testing"
)

func TestColumns(t *testing.T) {
	for name, c := range map[string]struct{ file, columns, names, message string }{
		"commas":           {"1,a\r\n2,b\r\n", "id,name", "a b", ""},
		"semicolons":       {"\ufeff\n1;a,b\n2;c\n", "id,name", "a,b c", ""},
		"two delimiters":   {"1,a;b\n", "id,name", "", `or --delimiter ";"`},
		"declared":         {"sep=;\n1;a,b\n", "id,name", "a,b", ""},
		"one column":       {"a;b\nc,d\n", "name", "a;b", "expected 1, found 2"},
		"too few names":    {"1,a,x\n", "id,name", "", "expected 2, found 3"},
		"a missing name":   {"1,a;b,x\n2,c;d,y\n", "id,name", "", `"," would split the rows into 3 fields`},
		"tabs and commas":  {"1\ta,b,c\n", "id,name", "a,b,c", ""},
		"commas and bars":  {"1,a|b|c\n", "id,name", "a|b|c", ""},
		"an empty field":   {"1,a,\n", "id,name", "", "--columns must name every field"},
		"a list first":     {"[1],a\n", "id,name", "a", ""},
		"a set first":      {"{1},a\n", "id,name", "a", ""},
		"the same header":  {"ID,name\n1,a\n", "id,name", "a", "skipped as a header"},
		"another order":    {"name,id\na,1\n", "id,name", "", "differs from --columns"},
		"another header":   {"id,title\n1,a\n", "id,name", "", "use --skip-rows 1"},
		"JSON Lines":       {`{"id":1,"name":"a"}` + "\n", "id,name", "", "the file is JSON"},
		"a multiline JSON": {"[\n{}\n]\n", "id,name", "", "the file is JSON"},
		"only punctuation": {`|,",;"` + "\n1,a\n", "id,name", ",; a", ""},
		"blank rows":       {" \n;\n1;a\n", "id,name", "a", ""},
		"an empty file":    {"", "id,name", "", ""},
	} {
		tableCase{c.file, Options{Columns: strings.Split(c.columns, ",")}, strings.Fields(c.names), c.message}.check(t, name)
	}
}

func TestMissingHeaderIsReported(t *testing.T) {
	for _, file := range []string{
		"1,Ann\n2,Bob\n", "1,Ann\n", "1,True,True\n", "1,name\n2,id\n", "1\n2\n", `1,"a, \"b\" c"` + "\n",
		"id,34\n", "id,ann@example.com\n", "id,2024-05-01 10:00:00.000+0000\n",
		"id,123e4567-e89b-12d3-a456-426614174000\n",
	} {
		if _, messages := readNames(t, strings.NewReader(file), Options{}); !strings.Contains(messages, "--columns") {
			t.Errorf("%q: got %q, want a mention of --columns", file, messages)
		}
	}
	tableCase{file: "id,name,2023,2024\n1,a,5,6\n", names: []string{"a"}}.check(t, "years")
	tableCase{file: "id,name,1,2\n1,a,5,6\n", names: []string{"a"}, message: `"1" looks like a value`}.check(t, "numbers")
}

func TestUntitledKeyColumnIsNotSuspicious(t *testing.T) {
	r, err := Open(strings.NewReader(",name\n0,a\n"), Options{KeyFields: []string{"column 1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if row, err := r.Next(); err != nil || row.Warning != "" || string(row.Value) != `{"column 1":"0","name":"a"}` {
		t.Errorf("got %s with warning %q and error %v", row.Value, row.Warning, err)
	}
}
