package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestListChangedTests(t *testing.T) {
	root := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// Inside a Git hook, these variables would point at the real repository.
	t.Setenv("GIT_DIR", filepath.Join(root, ".git"))
	t.Setenv("GIT_WORK_TREE", root)
	t.Setenv("GIT_INDEX_FILE", filepath.Join(root, ".git", "index"))
	run := func(args ...string) string {
		t.Helper()
		out, err := git(root, args...)
		must(err)
		return strings.TrimSpace(out)
	}
	user := source("func TestUsesTable() { helper() }; func helper() { use(table) }; func TestUntouched() {}")
	must(os.CopyFS(root, fstest.MapFS{
		"a/a_test.go":    source("var table = 1; func TestEdited() { f(1) }; func TestReformatted() { f(1) }"),
		"a/old_test.go":  source("func TestMoved() {}; func TestDeleted() {}"),
		"a/user_test.go": user,
	}))
	run("init")
	run("add", ".")
	base := run("write-tree")
	must(os.RemoveAll(filepath.Join(root, "a")))
	must(os.CopyFS(root, fstest.MapFS{
		"a/a_test.go":    source("var table = 2; func TestEdited() { f(2) }; func TestReformatted() {\n// why\nf(1)\n}"),
		"a/user_test.go": user,
		"b/b_test.go":    source("func TestMoved() {}; func TestAdded() {}"),
		"c/c_test.go":    source("func TestUntracked() {}"),
		"d/d_test.go":    source("func TestMain() {}"),
	}))
	run("add", "b")

	got, err := listChangedTests(root, base)
	must(err)
	want := []string{"./a TestEdited", "./a TestUsesTable", "./b TestAdded", "./c TestUntracked", "./d .*"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if _, err := listChangedTests(root, "no-such-commit"); err == nil {
		t.Error("an unknown commit was accepted")
	}
}
