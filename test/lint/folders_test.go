package lint

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// TestNoFolderImportCycles checks that imports between sibling folders point in one direction, so that the
// directory tree shows the layering. The compiler rejects cycles only between single packages.
func TestNoFolderImportCycles(t *testing.T) {
	sources, err := parseSources(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	if cycle := findFolderCycle(sources); cycle != nil {
		t.Errorf("folders import each other:\n%s", strings.Join(cycle, "\n"))
	}
}

// siblingFolders returns the two sibling folders that contain the directories a and b. ok is false
// if one directory contains the other. The children of internal count as top-level folders.
func siblingFolders(a, b string) (x, y string, ok bool) {
	as := strings.Split(strings.TrimPrefix(a, "internal/"), "/")
	bs := strings.Split(strings.TrimPrefix(b, "internal/"), "/")
	for i := range min(len(as), len(bs)) {
		if as[i] != bs[i] {
			return strings.Join(as[:i+1], "/"), strings.Join(bs[:i+1], "/"), true
		}
	}
	return "", "", false
}

// findFolderCycle returns imports that form a cycle between folders, or nil if there is none. It
// ignores tests and test helpers.
func findFolderCycle(sources []source) []string {
	edges := map[string]map[string]string{} // an example import for each pair of folders
	for _, s := range sources {
		if s.isTest() || isTestHelper(s.dir()) {
			continue
		}
		for _, name := range s.imports() {
			dir, inModule := strings.CutPrefix(name, module+"/")
			if from, to, ok := siblingFolders(s.dir(), dir); inModule && ok {
				if edges[from] == nil {
					edges[from] = map[string]string{}
				}
				edges[from][to] = fmt.Sprintf("%s imports %s", s.name, dir)
			}
		}
	}
	for _, start := range slices.Sorted(maps.Keys(edges)) {
		if cycle := findPath(edges, start, start, map[string]bool{}); cycle != nil {
			return cycle
		}
	}
	return nil
}

// findPath returns the labels along a nonempty path between two folders, or nil if there is none.
func findPath(edges map[string]map[string]string, from, to string, visited map[string]bool) []string {
	visited[from] = true
	for _, next := range slices.Sorted(maps.Keys(edges[from])) {
		if next == to {
			return []string{edges[from][next]}
		}
		if visited[next] {
			continue
		}
		if rest := findPath(edges, next, to, visited); rest != nil {
			return append([]string{edges[from][next]}, rest...)
		}
	}
	return nil
}

func TestFindFolderCycle(t *testing.T) {
	for _, c := range []struct {
		imports map[string]string // by directory
		want    int               // length of the cycle
	}{
		{map[string]string{"a": "b/x", "b/x": "internal/c", "internal/d": "a"}, 0},
		{map[string]string{"a": "a/x", "a/y": "a"}, 0},
		{map[string]string{"a": "b/x", "b": "a"}, 2},
		{map[string]string{"a/x": "a/y/z", "a/y": "a/x"}, 2},
		{map[string]string{"a": "b", "b": "internal/c/x", "internal/c": "a/x"}, 3},
	} {
		fsys := fstest.MapFS{}
		for from, to := range c.imports {
			fsys[from+"/f.go"] = &fstest.MapFile{Data: fmt.Appendf(nil, `package p; import "%s/%s"`, module, to)}
		}
		sources, err := parseSources(fsys)
		if err != nil {
			t.Fatal(err)
		}
		if got := findFolderCycle(sources); len(got) != c.want {
			t.Errorf("%v: got cycle %q, want length %d", c.imports, got, c.want)
		}
	}
}
