package main

import (
	"go/ast"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func source(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte("package p\n" + text)} }

func TestListLongTests(t *testing.T) {
	const direct = "func TestDirect(t *testing.T) { long.Test(t) }"
	got, err := listLongTests(fstest.MapFS{
		"a/a_test.go": source(direct + `
			func TestQuick(t *testing.T) { quick(t) }
			func TestRounds(t *testing.T) { for range long.Rounds(9) {} }
			func TestMethod(t *testing.T) { newCluster(t).fill() }
			func TestTable(t *testing.T) { for _, f := range table { f(t) } }
			func FuzzShort(f *testing.F) { if long.Enabled() {} }`),
		"a/helpers_test.go": source(`
			var table = []func(*testing.T){quick, slow}
			func quick(t *testing.T) { quick(t) }
			func slow(t *testing.T) { long.Test(t) }
			func (c *cluster) fill() { slow(c.t) }`),
		"b/b_test.go":          source("func TestOtherPackage(t *testing.T) { slow(t) }"),
		"b/testdata/c_test.go": source(direct),
		"module/go.mod":        {},
		"module/d_test.go":     source(direct),
	})
	want := []string{"./a FuzzShort", "./a TestDirect", "./a TestMethod", "./a TestRounds", "./a TestTable"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestListRejectsUntraceableUses(t *testing.T) {
	for name, text := range map[string]string{
		"a/helper.go":    "func Start(t *testing.T) { long.Test(t) }",
		"a/main_test.go": "func TestMain(m *testing.M) { if !long.Enabled() { m.Run() } }",
	} {
		if _, err := listLongTests(fstest.MapFS{name: source(text)}); err == nil ||
			!strings.Contains(err.Error(), "package long") {
			t.Errorf("%s: got %v, want an error about package long", name, err)
		}
	}
}

func TestSplitLongTests(t *testing.T) {
	tests := source("func TestA(t *testing.T) { long.Test(t) }\nfunc TestAB(t *testing.T) { long.Test(t) }")
	fsys := fstest.MapFS{
		"p/p_test.go": tests, "p/q/q_test.go": tests, "r/r_test.go": tests,
		ciFile: {Data: []byte("# comment\n./p\n\n./r TestA\n")},
	}
	ci, rest, err := splitLongTests(fsys)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := formatRunPatterns(ci), "./p ^(TestA|TestAB)$\n./r ^(TestA)$\n"; got != want {
		t.Errorf("ci: got %q, want %q", got, want)
	}
	if got, want := formatRunPatterns(rest), "./p/q ^(TestA|TestAB)$\n./r ^(TestAB)$\n"; got != want {
		t.Errorf("rest: got %q, want %q", got, want)
	}
	fsys[ciFile].Data = []byte("./r TestRenamed\n")
	if _, _, err := splitLongTests(fsys); err == nil {
		t.Error("a line that selects no test was accepted")
	}
}

// TestCIListMatchesRepository fails if ci.txt names a test that has been renamed or removed.
func TestCIListMatchesRepository(t *testing.T) {
	if _, _, err := splitLongTests(os.DirFS("../../..")); err != nil {
		t.Error(err)
	}
}

// TestOmittedPackagesHaveOnlyLongTests fails if a package that the quick step omits has a quick test,
// which no step would run.
func TestOmittedPackagesHaveOnlyLongTests(t *testing.T) {
	const root = "../../../"
	needOwnFlag := []string{"TestSoak", "TestJoinRate", "TestLoadWithSlowNode"}
	script, err := os.ReadFile(root + "scripts/test")
	omitted := regexp.MustCompile(`(?m)^only_long='(.+)'$`).FindSubmatch(script)
	if omitted == nil {
		t.Fatalf("scripts/test does not set only_long: %v", err)
	}
	for dir := range strings.SplitSeq(string(omitted[1]), "|") {
		fsys := os.DirFS(root + dir)
		longTests, err := listLongTests(fsys)
		if err != nil {
			t.Fatal(err)
		}
		err = walkSources(fsys, func(name string, file *ast.File) error {
			for _, decl := range file.Decls {
				f, ok := decl.(*ast.FuncDecl)
				if !ok || !testName.MatchString(f.Name.Name) || f.Name.Name == "TestMain" {
					continue
				}
				if !slices.Contains(longTests, "./. "+f.Name.Name) && !slices.Contains(needOwnFlag, f.Name.Name) {
					t.Errorf("%s/%s: %s must call long.Test, or move to another package", dir, name, f.Name.Name)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
