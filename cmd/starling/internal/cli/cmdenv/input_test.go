package cmdenv

import (
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

func TestPasswordsOnStdin(t *testing.T) {
	for stdin, want := range map[string][]string{
		" é \nb":                               {" é ", "b"},
		"\ufeffé\r\nb\r\n":                     {"é", "b"},
		"\xff\xfe\xe9\x00\r\x00\n\x00b\x00":    {"é", "b"},
		"\xff\xfea\x00\n\x00b\x00c":            {"a"}, // the second password is truncated
		"\xfe\xff\x00a\xd8\x3d\x00\n\x00b\x00": nil,   // the first has an unpaired surrogate
	} {
		env := new(Env)
		env.In = iotest.OneByteReader(strings.NewReader(stdin))
		var got []string
		for {
			password, err := env.ReadPassword(t.Context(), "")
			if err != nil {
				break
			}
			got = append(got, password.Reveal())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", stdin, got, want)
		}
	}
}
