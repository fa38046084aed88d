package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// manyFiles returns a directory store with the given names, and its path.
func manyFiles(t *testing.T, names []string) (*Store, string) {
	root := t.TempDir()
	for _, name := range names {
		file := filepath.Join(root, name)
		mustSucceed(t, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(name), 0o600))
	}
	return mustOpen(t, root, Options{}), root
}

func numberedNames(format string, count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprintf(format, i))
	}
	return names
}

// The directory "a" sorts before the files "a-N", but its objects sort after them.
func TestDirectoryListingIsSortedAcrossBatches(t *testing.T) {
	want := slices.Concat([]string{markerName}, numberedNames("log/a-%04d", 2*statBatchSize), []string{"log/a/1", "log/b"})
	s, _ := manyFiles(t, want)
	if got := listNames(t, s, "", ""); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A listing that ends early must not examine all files. The test detects that by growing the last one.
func TestDirectoryListingExaminesFilesOnDemand(t *testing.T) {
	names := numberedNames("log/%04d", 2*statBatchSize)
	s, root := manyFiles(t, append(names, markerName))
	var last Entry
	for e, err := range s.List(t.Context(), "log/", "") {
		if mustSucceed(t, err); e.Name == names[0] {
			mustSucceed(t, os.WriteFile(filepath.Join(root, names[len(names)-1]), []byte("x"), 0o600))
		}
		last = e
	}
	if last.Size != 1 {
		t.Errorf("%s was examined before the first name was yielded", last.Name)
	}
}
