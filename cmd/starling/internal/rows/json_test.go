package rows

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestTruncatedArraysFail(t *testing.T) {
	const file = `[ {"a":"\u00e9"} , {"b":[1.5,null]} ]`
	for n := 1; n < len(file); n++ {
		if _, _, err := readAll(t, file[:n], Auto); !strings.Contains(fmt.Sprint(err), "unterminated JSON array") {
			t.Errorf("%s: got %v", file[:n], err)
		}
	}
}

func TestJSONRowLimitIgnoresBufferSize(t *testing.T) {
	file := `["` + strings.Repeat("x", maxRowBytes+1-len(`""`)) + `"]`
	r, err := Open(strings.NewReader(file), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := r.Next(); !errors.Is(err, errRowTooLong) {
		t.Errorf("got %v, want %v", err, errRowTooLong)
	}
}
