// Command list divides the long tests of the module between CI and ./scripts/test --rest. A test is
// long if package long skips it or reduces its work. CI runs those in test/long/ci.txt.
//
//	go run ./test/long/list ci|rest
//
// Each line of the output has a package and a pattern for go test -run.
//
//	go run ./test/long/list fuzz K/N|PACKAGE|TARGET
//
// This form prints the Kth of N equal shares of the fuzz targets, or those with the given package or
// name. Each line has a package and a target.
//
//	go run ./test/long/list changed COMMIT
//
// This form prints the tests that are new or changed since a commit, in the format of the first form.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"log"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

const ciFile = "test/long/ci.txt"

func main() {
	log.SetFlags(0)
	if len(os.Args) == 3 && os.Args[1] == "fuzz" {
		targets, err := selectFuzzTargets(os.DirFS("."), os.Args[2])
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(strings.Join(targets, "\n"))
		return
	}
	if len(os.Args) == 3 && os.Args[1] == "changed" {
		tests, err := listChangedTests(".", os.Args[2])
		if err != nil {
			log.Fatal(err)
		}
		fmt.Print(formatRunPatterns(tests))
		return
	}
	if len(os.Args) != 2 || os.Args[1] != "ci" && os.Args[1] != "rest" {
		log.Fatal("usage: list ci|rest, list changed COMMIT, or list fuzz K/N|PACKAGE|TARGET")
	}
	tests, rest, err := splitLongTests(os.DirFS("."))
	if err != nil {
		log.Fatal(err)
	}
	if os.Args[1] == "rest" {
		tests = rest
	}
	fmt.Print(formatRunPatterns(tests))
}

// splitLongTests assigns each long test to exactly one of ci and rest.
func splitLongTests(fsys fs.FS) (ci, rest []string, err error) {
	if rest, err = listLongTests(fsys); err != nil {
		return nil, nil, err
	}
	text, err := fs.ReadFile(fsys, ciFile)
	if err != nil {
		return nil, nil, err
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		before := len(ci)
		rest = slices.DeleteFunc(rest, func(test string) bool {
			selected := test == line || strings.HasPrefix(test, line+" ")
			if selected {
				ci = append(ci, test)
			}
			return selected
		})
		if len(ci) == before {
			return nil, nil, fmt.Errorf("%s: %q selects no further long test", ciFile, line)
		}
	}
	return ci, rest, nil
}

// formatRunPatterns returns a line for each package, with a pattern that matches exactly its tests.
func formatRunPatterns(tests []string) string {
	names := make(map[string][]string)
	for _, test := range tests {
		dir, name, _ := strings.Cut(test, " ")
		names[dir] = append(names[dir], name)
	}
	var b strings.Builder
	for _, dir := range slices.Sorted(maps.Keys(names)) {
		fmt.Fprintf(&b, "%s ^(%s)$\n", dir, strings.Join(names[dir], "|"))
	}
	return b.String()
}

// longNode is the reference graph's node for long.Enabled, long.Test and long.Rounds. A test is long
// if it depends on this node.
const longNode = "package long"

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)`)

// listLongTests returns the sorted long tests of the module in fsys, each as "./PACKAGE TEST".
func listLongTests(fsys fs.FS) ([]string, error) {
	packages := make(map[string]referenceGraph)
	err := walkSources(fsys, func(name string, file *ast.File) error {
		if !strings.HasSuffix(name, "_test.go") {
			// Reject uses of package long in non-test files: other packages could call them, and the
			// graph does not track references across packages. Package replay only chooses the runtime by it.
			if len(make(referenceGraph).add(file)[longNode]) > 0 && path.Dir(name) != "test/sim/replay" {
				return fmt.Errorf("%s depends on package long, which only _test.go files may do", name)
			}
			return nil
		}
		if packages[path.Dir(name)] == nil {
			packages[path.Dir(name)] = make(referenceGraph)
		}
		packages[path.Dir(name)].add(file)
		return nil
	})
	var tests []string
	for dir, g := range packages {
		for _, name := range g.dependents(longNode) {
			if name == "TestMain" || name == "init" {
				return nil, fmt.Errorf("%s of %s depends on package long, which only tests may do", name, dir)
			}
			if testName.MatchString(name) {
				tests = append(tests, "./"+dir+" "+name)
			}
		}
	}
	slices.Sort(tests)
	return tests, err
}

// walkSources parses the Go files of the module in fsys, except for package long.
func walkSources(fsys fs.FS, visit func(name string, file *ast.File) error) error {
	return fs.WalkDir(fsys, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && outsideModule(fsys, name):
			return fs.SkipDir
		case entry.IsDir() || path.Ext(name) != ".go" || path.Dir(name) == "test/long":
			return nil
		}
		text, err := fs.ReadFile(fsys, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		return visit(name, file)
	})
}

// outsideModule reports whether the pattern ./... skips a directory.
func outsideModule(fsys fs.FS, dir string) bool {
	_, err := fs.Stat(fsys, path.Join(dir, "go.mod"))
	base := path.Base(dir)
	return err == nil || base == "testdata" || base[0] == '.' || base[0] == '_'
}

// referenceGraph maps a name to the top-level declarations that mention it. It ignores types and scopes, so
// it can mistake a quick test for a long one, but not the reverse.
type referenceGraph map[string][]string

func (g referenceGraph) add(file *ast.File) referenceGraph {
	forEachDeclaration(file, g.addReferences)
	return g
}

// forEachDeclaration visits the top-level functions, methods, variables and constants of a file.
func forEachDeclaration(file *ast.File, visit func(name string, node ast.Node)) {
	for _, decl := range file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			visit(d.Name.Name, d)
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				if value, ok := spec.(*ast.ValueSpec); ok {
					for _, name := range value.Names {
						visit(name.Name, value)
					}
				}
			}
		}
	}
}

func (g referenceGraph) addReferences(from string, node ast.Node) {
	ast.Inspect(node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			g[n.Name] = append(g[n.Name], from)
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok && readsTier(x.Name+"."+n.Sel.Name) {
				g[longNode] = append(g[longNode], from)
			}
		}
		return true
	})
}

func readsTier(function string) bool {
	return function == "long.Enabled" || function == "long.Test" || function == "long.Rounds"
}

// dependents returns the declarations that mention name, directly or indirectly.
func (g referenceGraph) dependents(name string) []string {
	seen := make(map[string]bool)
	for queue := slices.Clone(g[name]); len(queue) > 0; queue = queue[1:] {
		if !seen[queue[0]] {
			seen[queue[0]] = true
			queue = append(queue, g[queue[0]]...)
		}
	}
	return slices.Collect(maps.Keys(seen))
}
