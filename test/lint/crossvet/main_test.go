package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestCheck(t *testing.T) {
	root := t.TempDir()
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.mod":           "module example.com/m\ngo 1.27",
		"good.go":          "package m\nimport \"errors\"\nvar Err = errors.New(\"good\")",
		"good_linux.go":    "package m",
		"types_windows.go": "package m\nfunc f() int { return \"\" }",
		"vet_darwin.go":    "package m\nfunc f(n int) int { n = n; return n }",
		"overflow.go":      "package m\nvar size int = 1 << 31",
		"tagged.go":        "//go:build forgotten\n\npackage m",
		"nested/go.mod":    "module example.com/nested\ngo 1.27",
		"nested/nested.go": "package nested\nfunc f() { undefined() }",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	if err := os.CopyFS(root, files); err != nil {
		t.Fatal(err)
	}
	err := check(root, []target{
		{".", "darwin", "arm64", true}, {".", "windows", "amd64", false}, {".", "linux", "386", false},
		{"nested", "linux", "amd64", true},
	})
	if err == nil {
		t.Fatal("no findings")
	}
	for _, want := range []string{"types_windows.go:2", "vet_darwin.go:2", "overflow.go:2", "tagged.go", "nested.go:2"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("no finding for %s in:\n%v", want, err)
		}
	}
	if strings.Contains(err.Error(), "good") {
		t.Errorf("a correct file has a finding:\n%v", err)
	}
}
