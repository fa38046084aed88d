package tableitem

import "testing"

func TestSplitAndJoin(t *testing.T) {
	for _, c := range []struct{ value, pending, item string }{
		{`{"a":{"S":"x"}}`, "", `{"a":{"S":"x"}}`},
		{"{\"\":{\"n\":1}\n,\"a\":{\"S\":\"x\"}}", `{"n":1}`, `{"a":{"S":"x"}}`},
		{"{\"\":{\"n\":1}\n}", `{"n":1}`, ""},
		{`{"":1}`, "", `{"":1}`},
		{"text", "", "text"},
	} {
		pending, item := Split([]byte(c.value))
		if string(pending) != c.pending || string(item) != c.item {
			t.Errorf("Split(%q) = %q, %q", c.value, pending, item)
		}
		if joined := Join(pending, item); string(joined) != c.value {
			t.Errorf("Join(%q, %q) = %q", pending, item, joined)
		}
	}
}
