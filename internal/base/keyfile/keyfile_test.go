package keyfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// asUTF16 encodes ASCII as Windows PowerShell does.
func asUTF16(ascii string) string {
	return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"
}

func TestReadToken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	for saved, want := range map[string]string{
		" abc\n": "abc", "\ufeffabc\r\n": "abc", asUTF16("abc\r\n"): "abc", asUTF16("ab") + "c": "",
	} {
		if err := os.WriteFile(path, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadToken(path); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q and %v, want %q", saved, got, err, want)
		}
	}
}

func TestParse(t *testing.T) {
	key := Key{0xab, 2, 3}
	text := Data.Text(key)
	for _, saved := range []string{
		text, strings.TrimSpace(text), "\ufeff " + strings.Replace(text, "\n", "\r\n", 1), asUTF16(text),
	} {
		if got, err := Data.Parse([]byte(saved)); got != key || err != nil {
			t.Errorf("%q: got %x, %v", saved, got, err)
		}
	}
	for _, bad := range []string{"", Archive.Text(key), text[:len(text)-3], strings.Replace(text, "ab02", "ab03", 1), text + text} {
		if _, err := Data.Parse([]byte(bad)); !errors.Is(err, InvalidError(Data)) || strings.Contains(err.Error(), "ab0") {
			t.Errorf("%q: got the error %v", bad, err)
		}
	}
}

func TestReadOrCreateNeverOverwrites(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	key, created, err := Data.ReadOrCreate(path)
	if !created || err != nil || key == (Key{}) {
		t.Fatalf("got %x, %t, %v", key, created, err)
	}
	if info, err := os.Stat(path); err != nil || runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v, %v", info, err)
	}
	if _, _, err := Archive.ReadOrCreate(path); !errors.Is(err, InvalidError(Archive)) {
		t.Errorf("a key of another kind gave the error %v", err)
	}
	if again, created, err := Data.ReadOrCreate(path); again != key || created || err != nil {
		t.Errorf("the second call returned %x, %t, %v", again, created, err)
	}
}
