package keyfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	key := Key{0xab, 2, 3}
	text := Data.Text(key)
	for _, saved := range []string{text, strings.TrimSpace(text), "\ufeff " + strings.Replace(text, "\n", "\r\n", 1)} {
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
