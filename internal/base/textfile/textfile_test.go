package textfile

import (
	"errors"
	"testing"
)

func TestDecode(t *testing.T) {
	for raw, want := range map[string]string{
		"":                         "",
		"a":                        "a",
		"\ufeff":                   "",
		"\ufeffé\ufeff\r\n":        "é\ufeff\r\n",
		"\xff\x00\ufffd":           "\xff\x00\ufffd",
		"\ufeff\xff\x00\ufffd":     "\xff\x00\ufffd",
		"\xff\xfe\xe9\x00\n\x00":   "é\n",
		"\xfe\xff\xd8\x3d\xde\x00": "😀",
	} {
		if got, err := Decode([]byte(raw)); string(got) != want || err != nil {
			t.Errorf("%q: got %q and %v, want %q", raw, got, err, want)
		}
	}
}

func TestDecodeRejectsDamagedUTF16(t *testing.T) {
	for name, raw := range map[string]string{
		"cut in a unit":           "\xff\xfea\x00b",
		"cut in a pair":           "\xfe\xff\x00a\xd8\x3d",
		"lone surrogate":          "\xfe\xff\xde\x00\x00a",
		"bytes of U+FFFD and cut": "\xff\xfe" + Replacement,
	} {
		if got, err := Decode([]byte(raw)); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %q and %v", name, got, err)
		}
	}
}
