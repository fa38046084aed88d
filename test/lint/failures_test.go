package lint

import (
	"fmt"
	"go/ast"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// The failure catalog, and the list of planted bugs that it cites.
const (
	failuresPage    = "test/FAILURES.md"
	plantedBugsFile = "test/sim/planted/bugs.go"
)

var inlineCode = regexp.MustCompile("`([^`]+)`")

// TestFailureCatalogCitesTests checks that every row of the failure catalog names a test, and that
// the tests exist.
func TestFailureCatalogCitesTests(t *testing.T) {
	root := os.DirFS("../..")
	sources, err := parseSources(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range checkFailureCatalog(root, sources) {
		t.Error(problem)
	}
}

// checkFailureCatalog reports rows of the catalog that cite missing tests. The last column of a row
// lists, as inline code, a package followed by its tests and testdata files. It cites a planted bug
// as planted/NAME.
func checkFailureCatalog(fsys fs.FS, sources []source) (problems []string) {
	text, err := fs.ReadFile(fsys, failuresPage)
	if err != nil {
		return []string{err.Error()}
	}
	bugs, err := fs.ReadFile(fsys, plantedBugsFile)
	if err != nil {
		return []string{err.Error()}
	}
	tests := testsByDir(sources)
	rows := 0
	for n, line := range strings.Split(string(text), "\n") {
		report := func(format string, args ...any) {
			problems = append(problems, fmt.Sprintf("%s:%d: %s", failuresPage, n+1, fmt.Sprintf(format, args...)))
		}
		cells := strings.Split(strings.Trim(line, "| "), " | ")
		if !strings.HasPrefix(line, "| ") || cells[0] == "Failure" {
			continue
		}
		rows++
		if len(cells) != 3 {
			report("%d columns, want 3", len(cells))
		}
		dir, numTests := "", 0
		for _, q := range inlineCode.FindAllStringSubmatch(cells[len(cells)-1], -1) {
			name := q[1]
			bug, planted := strings.CutPrefix(name, "planted/")
			switch {
			case planted:
				if !strings.Contains(string(bugs), `Name: "`+bug+`"`) {
					report("unknown planted bug %s", bug)
				}
			case strings.HasPrefix(name, "Test"):
				numTests++
				if !slices.Contains(tests[dir], name) {
					report("package %q has no test %s", dir, name)
				}
			case strings.HasSuffix(name, ".txt"):
				if _, err := fs.Stat(fsys, path.Join(dir, "testdata", name)); err != nil {
					report("%v", err)
				}
			default:
				if dir = name; tests[dir] == nil {
					report("package %s has no tests", dir)
				}
			}
		}
		if numTests == 0 {
			report("the row names no test")
		}
	}
	if rows == 0 {
		problems = append(problems, failuresPage+": no rows")
	}
	return problems
}

// testsByDir returns the names of the tests in each directory.
func testsByDir(sources []source) map[string][]string {
	tests := map[string][]string{}
	for _, s := range sources {
		if !s.isTest() {
			continue
		}
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv == nil && strings.HasPrefix(f.Name.Name, "Test") {
				tests[s.dir()] = append(tests[s.dir()], f.Name.Name)
			}
		}
	}
	return tests
}

// TestCheckFailureCatalog tests checkFailureCatalog on sample catalogs with at most one problem each.
func TestCheckFailureCatalog(t *testing.T) {
	const head = "| Failure | Defense | Tests |\n|---|---|---|\n"
	for _, c := range []struct{ page, want string }{
		{head + "| a | b | `ring`: `TestThere` (`a.txt`), `planted/bug` |", ""},
		{head + "| a | b | `ring`: `TestGone` |", `package "ring" has no test TestGone`},
		{head + "| a | b | `causal`: `TestThere` |", "package causal has no tests"},
		{head + "| a | b | `ring`: `TestThere` (`b.txt`) |", "b.txt"},
		{head + "| a | b | `ring`: `TestThere`, `planted/moth` |", "unknown planted bug moth"},
		{head + "| a | b | no citation |", "names no test"},
		{head + "| a | `ring`: `TestThere` |", "2 columns, want 3"},
		{"nothing", "no rows"},
	} {
		fsys := fstest.MapFS{
			failuresPage: {Data: []byte(c.page)},
			plantedBugsFile: {
				Data: []byte("package planted\n\nvar Bugs = []struct{ Name string }{\n\t{Name: \"bug\"},\n}\n"),
			},
			"ring/a_test.go":      {Data: []byte("package ring\n\nfunc TestThere() {}\n")},
			"ring/testdata/a.txt": {},
		}
		sources, err := parseSources(fsys)
		if err != nil {
			t.Fatal(err)
		}
		problems := strings.Join(checkFailureCatalog(fsys, sources), "\n")
		if c.want == "" && problems != "" || c.want != "" && !strings.Contains(problems, c.want) {
			t.Errorf("%q: got %q, want %q", c.page, problems, c.want)
		}
	}
}
