package bulkcmd

import (
	"strings"
	"testing"
)

func TestKeyFromJSONLine(t *testing.T) {
	f := keyFields{Partition: "p", Sort: "s"}
	tests := []struct{ line, partition, sort, err string }{
		{`{"p": "a", "s": "b", "x": [1]}`, "a", "b", ""},
		{`{"p": 1.50, "s": false}`, "1.50", "false", ""},
		{`{"p": "\u00e9\n", "s": ""}`, "é\n", "", ""},
		{`{"p": "\ufffd", "s": "�"}`, "�", "�", ""},
		{`{"p": "\ud83d\ude00", "s": "a"}`, "😀", "a", ""},
		{`{"p": "\ud83d", "s": "a"}`, "", "", "not valid Unicode"},
		{"{\"p\": \"\xff\", \"s\": \"a\"}", "", "", "not valid Unicode"},
		{`{"p": "a"}`, "", "", `field "s" not found`},
		{`{"P": "a", "S": "b"}`, "a", "b", ""},
		{`{"P": "a", "s": "b", "p": "c"}`, "c", "b", ""},
		{`{"p": "a", "s": null}`, "", "", "null"},
		{`{"p": "", "s": "a"}`, "", "", "empty"},
		{`["p"]`, "", "", "not a JSON object"},
		{`{"p": "a", "s": "b"} x`, "", "", "not a JSON object"},
		{``, "", "", "not a JSON object"},
	}
	for _, test := range tests {
		key, err := f.key([]byte(test.line))
		if test.err != "" {
			if err == nil || !strings.Contains(err.Error(), test.err) {
				t.Errorf("%s: %v, want %q", test.line, err, test.err)
			}
			continue
		}
		if err != nil || string(key.Partition) != test.partition || string(key.Sort) != test.sort {
			t.Errorf("%s: %s, %v", test.line, key, err)
		}
	}
}

func FuzzLineKey(f *testing.F) {
	f.Add([]byte(`{"p": "a", "s": 1}`))
	f.Add([]byte(`{"p": "\ud800\ufffd", "s": {}}`))
	f.Add([]byte("\xff{"))
	f.Fuzz(func(t *testing.T, line []byte) {
		key, err := keyFields{Partition: "p", Sort: "s"}.key(line)
		if err == nil && len(key.Partition) == 0 {
			t.Fatal("an empty partition key")
		}
	})
}
