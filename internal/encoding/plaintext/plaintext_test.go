package plaintext

import (
	"encoding/json"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestEscape(t *testing.T) {
	for text, want := range map[string]string{
		"a\tb\r\nc\n": "a\tb\r\nc\n", "a\rb": `a\x0db`, "\x1b[2J": `\x1b[2J`, "\x9b\u009b\x7f": `\x9b\u009b\u007f`,
		"\ufffd\u200d": "\ufffd\u200d", "\ufeffid": `\ufeffid`,
	} {
		if got := Escape(text); got != want {
			t.Errorf("Escape(%q) = %q, want %q", text, got, want)
		}
	}
}

// TestEveryCharacter compares the rules with the properties in the Unicode tables.
func TestEveryCharacter(t *testing.T) {
	for r := range rune(unicode.MaxRune + 1) {
		if !utf8.ValidRune(r) {
			continue
		}
		isMark := r == 0x061c || r == 0x200e || r == 0x200f
		mustEscape := unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) && !isMark
		mustKeep := unicode.IsGraphic(r) || unicode.Is(unicode.Join_Control, r) || isMark || r > 0xffff
		isSafe := IsSafeLine([]byte(string(r)))
		if mustEscape && isSafe || mustKeep && !isSafe {
			t.Errorf("IsSafeLine(%U) = %v", r, isSafe)
		}
		if isSafe || r < ' ' {
			continue
		}
		var decoded string
		if err := json.Unmarshal([]byte(`"`+Escape(string(r))+`"`), &decoded); err != nil || decoded != string(r) {
			t.Errorf("%U is escaped as %s, which is %q in JSON (%v)", r, Escape(string(r)), decoded, err)
		}
	}
}
