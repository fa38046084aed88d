package release

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Notes holds the paragraphs, list items and table rows of the changelog's section for the upcoming release.
type Notes []string

// ReadNotes reads the first section of the changelog in the directory root.
func ReadNotes(t testing.TB, root string) Notes {
	t.Helper()
	changelog, err := os.ReadFile(filepath.Join(root, "CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(changelog), "\n## ")
	section, _, _ = strings.Cut(section, "\n## ")
	return regexp.MustCompile(`\n(\n| *- |\|)`).Split(section, -1)
}

// CheckEntry fails the test unless one entry has all the names, each as a whole word.
func (n Notes) CheckEntry(t testing.TB, names ...string) {
	t.Helper()
	entries := slices.Clone(n)
	for _, name := range names {
		word := regexp.MustCompile(`(^|[^\w-])` + regexp.QuoteMeta(name) + `([^\w-]|$)`)
		entries = slices.DeleteFunc(entries, func(entry string) bool { return !word.MatchString(entry) })
	}
	if len(entries) == 0 {
		t.Errorf("no entry in the changelog's first section has all of %q", names)
	}
}
