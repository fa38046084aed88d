package shellquote

import (
	"os/exec"
	"testing"
)

func TestWordRoundTripsThroughBash(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("bash is not installed")
	}
	for _, word := range []string{
		"plain-1.2_x:/@%+=,", "", "two words", "it's", "$HOME `id` \"x\" \\", "é☃", "tab\tnl\n'q'\\",
		"\xff\x01z", "山田\u3000太郎", "-", "*?[a]{b,c}~#!",
	} {
		out, err := exec.Command(bash, "-c", "printf %s "+Word(word)).Output()
		if err != nil || string(out) != word {
			t.Errorf("%q becomes %s, which is %q to a shell (%v)", word, Word(word), out, err)
		}
	}
}

func TestWordQuotesZshCommandExpansion(t *testing.T) {
	if got := Word("=ls"); got != "'=ls'" {
		t.Errorf("Word(=ls) = %s, which zsh expands", got)
	}
}

func TestPositional(t *testing.T) {
	for want, args := range map[string][]string{
		"carts 3": {"carts", "3"}, "'my carts' 3": {"my carts", "3"}, "-- '--force;' 3": {"--force;", "3"},
	} {
		if got := Positional(args...); got != want {
			t.Errorf("Positional(%q) = %s, want %s", args, got, want)
		}
	}
}

func TestWordEscapesOnlyInvisibleCharacters(t *testing.T) {
	if got, want := Word("山田\u3000太郎"), `$'山田\xe3\x80\x80太郎'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
