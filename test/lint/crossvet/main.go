// Command crossvet type-checks and vets the code that go vet ./... does not see: the nested
// modules and the files for other platforms. It fails if any Go file remains unchecked. Run it
// in the root of the repository.
//
// go vet would first compile every dependency for each platform, including Helm and the Kubernetes
// client, which takes minutes. crossvet reads only the declarations of dependencies.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/checker"
	"golang.org/x/tools/go/analysis/suite/vet"
	"golang.org/x/tools/go/packages"

	"github.com/starling-db/starling/internal/base/invariants"
)

// target is a module directory and the platform to check it for.
type target struct {
	dir, goos, goarch string
	tests             bool
}

// targets lists the modules and platforms that go vet ./... on Linux does not cover. Test files are
// included only for 64-bit Unix, where the tests run. linux/386 represents all platforms with a
// 32-bit int.
var targets = []target{
	{".", "darwin", "arm64", true},
	{".", "windows", "amd64", false},
	{".", "linux", "386", false},
	{"deploy/check", "linux", "amd64", true},
	{"test/dynamodb", "linux", "amd64", true},
}

// analyzers lists the analyzers of go vet. It omits two that exist only in the newer suite of
// x/tools.
var analyzers = slices.DeleteFunc(slices.Clone(vet.Suite), func(a *analysis.Analyzer) bool {
	return a.Name == "scannererr" || a.Name == "sqlrowserr"
})

func main() {
	log.SetFlags(0)
	root, err := os.Getwd()
	if err == nil {
		err = check(root, targets)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// check returns the vet findings for all targets, and an error for each Go file that neither a
// target nor go vet covers.
func check(root string, targets []target) error {
	var errs []error
	included := make(map[string]bool)
	for _, t := range targets {
		pkgs, err := load(root, t)
		if err == nil {
			err = analyze(pkgs)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s for %s/%s:\n%w", t.dir, t.goos, t.goarch, err))
		}
		for _, p := range pkgs {
			for _, file := range p.GoFiles {
				included[file] = true
			}
		}
	}
	linux := build.Default
	linux.GOOS, linux.CgoEnabled = "linux", false
	err := filepath.WalkDir(root, func(file string, entry os.DirEntry, err error) error {
		if err != nil || file == root {
			return err
		}
		if name := entry.Name(); entry.IsDir() && (name == "testdata" || name[0] == '.') {
			return filepath.SkipDir
		}
		if filepath.Ext(file) != ".go" || included[file] {
			return nil
		}
		vetted, err := linux.MatchFile(filepath.Split(file))
		if err == nil && !vetted {
			errs = append(errs, fmt.Errorf("neither go vet nor a target of crossvet includes %s", file))
		}
		return err
	})
	return errors.Join(append(errs, err)...)
}

// load type-checks the target's packages and their tests, and returns them without their dependencies.
func load(root string, t target) ([]*packages.Package, error) {
	dir := filepath.Join(root, t.dir)
	tags := "" // a target without tests is checked as it is released
	if t.tests {
		tags = invariants.BuildTag
	}
	pkgs, err := packages.Load(&packages.Config{
		Mode:       packages.LoadAllSyntax | packages.NeedModule,
		Dir:        dir,
		Env:        append(os.Environ(), "GOOS="+t.goos, "GOARCH="+t.goarch, "CGO_ENABLED=0"),
		Tests:      t.tests,
		BuildFlags: []string{"-tags=" + tags},
		ParseFile: func(files *token.FileSet, name string, text []byte) (*ast.File, error) {
			if strings.HasPrefix(name, dir+string(filepath.Separator)) {
				return parser.ParseFile(files, name, text, parser.ParseComments)
			}
			return parseDeclarations(files, name, text)
		},
	}, "./...")
	// Dependencies have errors, such as unused imports, because their function bodies are missing.
	for _, p := range pkgs {
		p.Imports, p.IllTyped = nil, len(p.Errors) > 0
	}
	// The generated main package of a test binary has no source in the repository.
	return slices.DeleteFunc(pkgs, func(p *packages.Package) bool { return strings.HasSuffix(p.ID, ".test") }), err
}

// parseDeclarations parses a file and drops the bodies of its functions.
func parseDeclarations(files *token.FileSet, name string, text []byte) (*ast.File, error) {
	file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok {
			f.Body = nil
		}
	}
	return file, nil
}

// analyze returns the compile errors of the packages or, if there are none, the findings of vet.
func analyze(pkgs []*packages.Package) error {
	findings := make(map[string]bool) // a set, because a package is also loaded with its tests
	for _, p := range pkgs {
		for _, err := range p.Errors {
			findings[err.Error()] = true
		}
	}
	if len(findings) == 0 {
		graph, err := checker.Analyze(analyzers, pkgs, nil)
		if err != nil {
			return err
		}
		for _, action := range graph.Roots {
			if action.Err != nil {
				return fmt.Errorf("%v: %w", action, action.Err)
			}
			for _, d := range action.Diagnostics {
				findings[fmt.Sprintf("%v: %s", action.Package.Fset.Position(d.Pos), d.Message)] = true
			}
		}
	}
	if len(findings) == 0 {
		return nil
	}
	return errors.New(strings.Join(slices.Sorted(maps.Keys(findings)), "\n"))
}
