package lint

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

const module = "github.com/starling-db/starling"

// purePackages must get the time and randomness from their callers, and must not perform I/O.
var purePackages = []string{
	"causal", "internal/encoding/strict", "ring", "coordinator/quorum", "internal/protocol/register", "internal/protocol/merkle",
	"internal/protocol/paxos",
}

// source is one parsed file.
type source struct {
	name string // slash-separated, relative to the root of the module
	file *ast.File
}

func (s source) dir() string  { return path.Dir(s.name) }
func (s source) isTest() bool { return strings.HasSuffix(s.name, "_test.go") }

// parseSources parses all Go files of a module.
func parseSources(fsys fs.FS) ([]source, error) {
	var sources []source
	files := token.NewFileSet()
	err := fs.WalkDir(fsys, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		base := path.Base(name)
		if entry.IsDir() && name != "." && (base[0] == '.' || base[0] == '_' || base == "testdata") {
			return fs.SkipDir
		}
		if entry.IsDir() || !strings.HasSuffix(name, ".go") {
			return nil
		}
		text, err := fs.ReadFile(fsys, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
		sources = append(sources, source{name, file})
		return err
	})
	return sources, err
}

func within(dir, tree string) bool { return dir == tree || strings.HasPrefix(dir, tree+"/") }

func (s source) imports() []string {
	var out []string
	for _, spec := range s.file.Imports {
		if name, err := strconv.Unquote(spec.Path.Value); err == nil {
			out = append(out, name)
		}
	}
	return out
}

// checkPackageName reports generic package names such as util.
func checkPackageName(s source) []string {
	for _, bad := range []string{"util", "utils", "common", "helper", "helpers", "misc"} {
		if strings.TrimSuffix(s.file.Name.Name, "_test") == bad || path.Base(s.dir()) == bad {
			return []string{fmt.Sprintf("%s: package name %s is too generic; name it after its purpose", s.name, bad)}
		}
	}
	return nil
}

// checkPanics reports panics that stand for unimplemented code.
func checkPanics(s source) (problems []string) {
	ast.Inspect(s.file, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		if name, ok := call.Fun.(*ast.Ident); !ok || name.Name != "panic" {
			return true
		}
		ast.Inspect(call, func(n ast.Node) bool {
			text, ok := n.(*ast.BasicLit)
			for _, bad := range []string{"todo", "fixme", "implement"} {
				if ok && text.Kind == token.STRING && strings.Contains(strings.ToLower(text.Value), bad) {
					problems = append(problems, fmt.Sprintf("%s: panic(%s)", s.name, text.Value))
				}
			}
			return true
		})
		return true
	})
	return problems
}

// checkPure reports imports of I/O or randomness and uses of the clock in purePackages.
// Constructors and EnsureDefaults may use the clock as a default.
func checkPure(s source) (problems []string) {
	if !slices.Contains(purePackages, s.dir()) || s.isTest() {
		return nil
	}
	for _, name := range s.imports() {
		if slices.Contains([]string{"os", "net", "crypto/rand", "math/rand", "math/rand/v2"}, name) {
			problems = append(problems, fmt.Sprintf("%s: pure package imports %s; inject the dependency", s.name, name))
		}
	}
	for _, decl := range s.file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && (strings.HasPrefix(f.Name.Name, "New") || f.Name.Name == "EnsureDefaults") {
			continue
		}
		ast.Inspect(decl, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			x, ok := sel.X.(*ast.Ident)
			clock := []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "Tick", "NewTimer", "NewTicker"}
			if ok && x.Name == "time" && slices.Contains(clock, sel.Sel.Name) {
				problems = append(problems,
					fmt.Sprintf("%s: pure package uses time.%s; inject the clock",
						s.name, sel.Sel.Name))
			}
			return true
		})
	}
	return problems
}

// checkShort reports uses of testing.Short, with which a plain go test would do the long work.
func checkShort(s source) (problems []string) {
	for n := range ast.Preorder(s.file) {
		if sel, ok := n.(*ast.SelectorExpr); ok && sel.Sel.Name == "Short" && fmt.Sprint(sel.X) == "testing" && s.dir() != "test/long" {
			problems = append(problems, s.name+": use long.Enabled instead of testing.Short")
		}
	}
	return problems
}

// fileCheck is a named rule that returns the problems in one file.
type fileCheck struct {
	name  string
	check func(source) []string
}

var fileChecks = []fileCheck{
	{"layers", checkLayers},
	{"dependencies", checkDependencies},
	{"names", checkPackageName},
	{"panics", checkPanics},
	{"pure", checkPure},
	{"refreshes", checkRefreshResults},
	{"short", checkShort},
}

// TestLint runs the per-file checks on the whole repository.
func TestLint(t *testing.T) {
	sources, err := parseSources(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	if len(sources) < 2 {
		t.Fatalf("found %d files: not the root of the module?", len(sources))
	}
	for _, c := range fileChecks {
		t.Run(c.name, func(t *testing.T) {
			for _, s := range sources {
				for _, problem := range c.check(s) {
					t.Error(problem)
				}
			}
		})
	}
}

// TestFileChecksOnSamples runs the per-file checks on valid and invalid files.
func TestFileChecksOnSamples(t *testing.T) {
	for _, c := range []struct{ rule, name, text, want string }{
		{"layers", "ring/a.go", `package ring; import "github.com/starling-db/starling/storage"`,
			"ring may not import storage"},
		{"layers", "ring/a_test.go", `package ring; import "github.com/starling-db/starling/storage"`,
			"ring may not import storage"},
		{"layers", "causal/a_test.go", `package causal; import "github.com/starling-db/starling/ring"`, ""},
		{"layers", "causal/a.go", `package causal; import "github.com/starling-db/starling/ring"`,
			"causal may not import ring"},
		{"layers", "client/a.go", `package client; import "github.com/starling-db/starling/node/kv"`,
			"client may not import node/kv"},
		{"layers", "node/a.go", `package node; import "github.com/starling-db/starling/internal/metadata"`, ""},
		{"layers", "node/a.go", `package node; import "github.com/starling-db/starling/proto/starling/v1"`, ""},
		{"layers", "node/a.go", `package node; import "github.com/starling-db/starling/test/memcluster"`,
			"node may not import test/memcluster"},
		{"layers", "node/a_test.go", `package node; import "github.com/starling-db/starling/test/memcluster"`, ""},
		{"layers", "node/a_test.go", `package node; import "github.com/starling-db/starling/test/lint"`,
			"node may not import test/lint"},
		{"layers", "new/a.go", `package new`, "in no layer"},
		{"dependencies", "hinted/a.go", `package hinted; import "github.com/cockroachdb/pebble/v2"`, "only [storage storage/extsort]"},
		{"dependencies", "node/a.go", `package node; import "github.com/cockroachdb/pebble/v2/vfs"`, ""},
		{"dependencies", "node/a.go", `package node; import "github.com/cockroachdb/pebble/v2"`, "only [storage storage/extsort]"},
		{"dependencies", "hinted/a_test.go", `package hinted; import "github.com/cockroachdb/pebble/v2/vfs"`, ""},
		{"dependencies", "internal/testcluster/memnet/a.go", `package memnet; import "github.com/hashicorp/memberlist"`,
			""},
		{"dependencies", "client/a.go", `package client; import "github.com/hashicorp/memberlist"`,
			"internal/membership"},
		{"dependencies", "client/a.go", `package client; import "go.opentelemetry.io/otel/trace"`,
			"only [client/otelstarling node/telemetry/tracing]"},
		{"layers", "node/kv/a.go", `package kv; import "github.com/starling-db/starling/node/httpapi"`,
			"node/kv may not import node/httpapi"},
		{"names", "internal/util/a.go", `package things`, "name util is too generic"},
		{"short", "ring/a_test.go", `package ring; func f() bool { return testing.Short() }`, "use long.Enabled"},
		{"names", "ring/a.go", `package helpers`, "name helpers is too generic"},
		{"panics", "ring/a.go", `package ring; func f() { panic("TODO: the rest") }`, "panic("},
		{"refreshes", "node/a.go", `package node; func f() { b.RefreshMetadata(ctx) }`, "is ignored"},
		{"refreshes", "node/a.go", `package node; func f() error { return b.RefreshMetadata(ctx) }`, ""},
		{"panics", "ring/a.go", `package ring; func f(err error) { panic(err) }`, ""},
		{"pure", "causal/a.go", `package causal; import "time"; func f() int64 { return time.Now().Unix() }`,
			"time.Now"},
		{"pure", "causal/a.go", `package causal; import "time"; func NewClock() func() time.Time { return time.Now }`,
			""},
		{"pure", "causal/a.go", `package causal; import "crypto/rand"; var r = rand.Reader`, "crypto/rand"},
		{"pure", "storage/a.go", `package storage; import "time"; func f() int64 { return time.Now().Unix() }`, ""},
	} {
		sources, err := parseSources(fstest.MapFS{c.name: {Data: []byte(c.text)}})
		if err != nil {
			t.Fatalf("%s: %v", c.text, err)
		}
		i := slices.IndexFunc(fileChecks, func(fc fileCheck) bool { return fc.name == c.rule })
		got := strings.Join(fileChecks[i].check(sources[0]), "\n")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: %s: got %q, want %q", c.name, c.text, got, c.want)
		}
	}
}
