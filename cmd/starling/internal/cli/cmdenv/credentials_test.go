//go:build unix

package cmdenv

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/starling-db/starling/test/issuer"
)

func TestOnlyAJWTMayBeReadableByEveryone(t *testing.T) {
	path, jwt := filepath.Join(t.TempDir(), "token"), new(issuer.Issuer).Token(issuer.NewKey(), time.Hour, nil)
	for text, want := range map[string]string{jwt: jwt, "slt1_abc": ""} {
		if err := errors.Join(os.WriteFile(path, []byte(text+"\n"), 0o600), os.Chmod(path, 0o644)); err != nil {
			t.Fatal(err)
		}
		if token, err := readToken(path); token.Reveal() != want || (err == nil) != (want != "") {
			t.Errorf("%.8s: got the token %.8q and the error %v", text, token.Reveal(), err)
		}
	}
}

func TestTokenFileEncodings(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	for saved, want := range map[string]string{"\ufeffab\r\n": "ab", "\xff\xfea\x00b\x00\n\x00": "ab", "\xff\xfea\x00b": ""} {
		if err := os.WriteFile(path, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		if token, err := readToken(path); token.Reveal() != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q and %v, want %q", saved, token.Reveal(), err, want)
		}
	}
}
