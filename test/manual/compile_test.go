//go:build unix

package manual

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

const module = "github.com/starling-db/starling/"

// importable lists the packages that a fragment may use.
var importable = []string{
	"bytes", "cmp", "context", "crypto/rand", "encoding/json", "errors", "expvar", "fmt", "io", "log", "maps",
	"net/http", "os", "slices", "strconv", "strings", "sync", "testing", "time", "go.opentelemetry.io/otel/trace",
	module + "client", module + "client/clienttest", module + "client/otelstarling", module + "client/sortkey",
	module + "client/typed", module + "lease",
}

// compile builds a Go file outside the module's directory, where it cannot import internal
// packages, and returns the path of the result.
func compile(t *testing.T, source string) (string, error) {
	result := filepath.Join(t.TempDir(), "example")
	if err := os.WriteFile(result+".go", []byte(source), 0o600); err != nil {
		return "", err
	}
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", result, result+".go").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return result, nil
}

// compileFragments compiles the Go examples of a page that are not whole programs. The statements of
// each example form a scope inside that of the previous example.
func compileFragments(t *testing.T, page string, examples []example) error {
	var declarations, statements, braces string
	for _, e := range examples {
		if e.language != "go" || e.isProgram() {
			continue
		}
		code := fmt.Sprintf("%s\n//line %s:%d\n%s", e.declarations, page, e.line, e.code)
		if _, err := parseDeclarations(code); err == nil {
			declarations += code
			continue
		}
		file, err := parseDeclarations("func _() {" + code + "}")
		if err != nil {
			return err
		}
		statements += "{\n" + code + useVariables(file.Decls[0].(*ast.FuncDecl).Body)
		braces += "}\n"
	}
	if declarations+statements == "" {
		return nil
	}
	source := declarations + "func _(ctx context.Context, c *client.Client, err error) error {\n" +
		statements + braces + "return nil }"
	file, err := parseDeclarations(source)
	if err != nil {
		return err
	}
	_, err = compile(t, "package example\n"+imports(file)+source)
	return err
}

func parseDeclarations(source string) (*ast.File, error) {
	return parser.ParseFile(token.NewFileSet(), "", "package example\n"+source, parser.SkipObjectResolution)
}

// useVariables returns statements that use the variables that a block defines with :=.
func useVariables(block *ast.BlockStmt) (uses string) {
	for _, statement := range block.List {
		assignment, ok := statement.(*ast.AssignStmt)
		if !ok || assignment.Tok != token.DEFINE {
			continue
		}
		for _, target := range assignment.Lhs {
			if name := fmt.Sprint(target); name != "_" {
				uses += "_ = " + name + "\n"
			}
		}
	}
	return uses
}

// imports returns the import declarations that a file needs.
func imports(file *ast.File) (declarations string) {
	qualifiers := map[string]bool{}
	for node := range ast.Preorder(file) {
		if selector, ok := node.(*ast.SelectorExpr); ok {
			qualifiers[fmt.Sprint(selector.X)] = true
		}
	}
	for _, name := range importable {
		if qualifiers[path.Base(name)] {
			declarations += fmt.Sprintf("import %q\n", name)
		}
	}
	return declarations
}

func TestBrokenFragmentIsReported(t *testing.T) {
	long.Test(t)
	err := compileFragments(t, "page.md", []example{
		{line: 3, language: "go", code: "key := client.NewKey(\"a\", \"\")\n"},
		{line: 9, language: "go", code: "res, err := c.Fetch(ctx, \"b\", key)\n"},
	})
	if err == nil || !strings.Contains(err.Error(), "page.md:9: c.Fetch undefined") {
		t.Errorf("got %v, want an error for line 9", err)
	}
}
