package telemetry

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDeviceIsNotRotated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.Symlink(os.DevNull, path); err != nil {
		t.Skip(err)
	}
	r, err := openRotatingFile(path, 8, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for range 2 {
		if _, err := r.Write([]byte("a line\n")); err != nil {
			t.Fatal(err)
		}
	}
	if target, err := os.Readlink(path); target != os.DevNull {
		t.Errorf("the link to the device was replaced: %v", err)
	}
}
