package lint

import (
	"fmt"
	"go/ast"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// embeddedImports returns the imports of every package that a program links through the stable Go API.
func embeddedImports(t *testing.T) map[string][]string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", `{{.ImportPath}} {{join .Imports " "}}`,
		"./node", "./node/httpapi", "./node/dynamodb", "./client", "./client/otelstarling", "./lease")
	cmd.Dir, cmd.Stderr = "../..", t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	imports := map[string][]string{}
	for line := range strings.Lines(string(out)) {
		names := strings.Fields(line)
		imports[names[0]] = names[1:]
	}
	return imports
}

// defaultMuxImporters lists the packages that add routes to http.DefaultServeMux when they are imported,
// each with the importers that cannot be avoided. docs/develop/embedding.md warns of those routes.
var defaultMuxImporters = map[string][]string{
	"net/http/pprof":         nil,
	"expvar":                 {"github.com/prometheus/client_golang/prometheus"}, // which Pebble imports
	"golang.org/x/net/trace": {"google.golang.org/grpc"},
}

// processWideNames matches the functions and variables that give access to the state of a whole program.
var processWideNames = regexp.MustCompile(`^(` + strings.Join([]string{
	`(debug|log|slog|grpclog|otel|resolver|uuid)\.Set.*`, `runtime\.Set.*Profile.*`, `signal\..*`,
	`(encoding|resolver|balancer)\.Register.*`, `prometheus\.(Register|MustRegister|Default.*)`, `promauto\.New.*`,
	`http\.(Handle|HandleFunc|DefaultServeMux|DefaultClient|DefaultTransport)`, `mime\.AddExtensionType`,
	`os\.(Setenv|Unsetenv|Clearenv|Chdir|Exit)`, `(syscall|unix)\.(Setrlimit|Umask)`, `p?flag\.CommandLine`,
	`heap\.RunGCTuner`, `threads\.RaiseTimerSlack`,
}, "|") + `)$`)

// allowedProcessWideNames lists the exceptions, by file.
var allowedProcessWideNames = map[string]string{
	"internal/base/heap/heap.go": "debug.SetGCPercent",   // in RunGCTuner, which only the server command calls
	"node/config/caches.go":      "debug.SetMemoryLimit", // only reads the limit
}

// packageSuffix matches the end of an import path that is not part of the package's name.
var packageSuffix = regexp.MustCompile(`(-go)?(/v\d+)?$`)

// checkProcessState reports uses of processWideNames, and assignments to the variables of other modules.
func checkProcessState(s source) (problems []string) {
	imported := map[string]string{}
	for _, spec := range s.file.Imports {
		importPath := strings.Trim(spec.Path.Value, `"`)
		name := path.Base(packageSuffix.ReplaceAllString(importPath, ""))
		if spec.Name != nil {
			name = spec.Name.Name
		}
		imported[name] = importPath
	}
	assigned := map[ast.Expr]bool{}
	for n := range ast.Preorder(s.file) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for _, target := range n.Lhs {
				assigned[target] = true
			}
		case *ast.SelectorExpr:
			assigned[n.X] = assigned[n] // assigning to a field changes the variable
			pkg, ok := n.X.(*ast.Ident)
			if !ok || imported[pkg.Name] == "" {
				continue
			}
			name := pkg.Name + "." + n.Sel.Name
			assignsForeign := assigned[n] && !within(imported[pkg.Name], module)
			if assignsForeign || processWideNames.MatchString(name) && allowedProcessWideNames[s.name] != name {
				problems = append(problems, fmt.Sprintf("%s: %s belongs to the program that embeds a node", s.name, name))
			}
		}
	}
	return problems
}

func TestEmbeddingLeavesTheProcessUnchanged(t *testing.T) {
	embedded := embeddedImports(t)
	for importer, imports := range embedded {
		for _, name := range imports {
			if allowed, ok := defaultMuxImporters[name]; ok && !slices.Contains(allowed, importer) {
				t.Errorf("%s imports %s, which adds routes to http.DefaultServeMux", importer, name)
			}
		}
	}
	sources, err := parseSources(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sources {
		if _, linked := embedded[module+"/"+s.dir()]; linked && !s.isTest() {
			for _, problem := range checkProcessState(s) {
				t.Error(problem)
			}
		}
	}
}

func TestProcessStateCheckOnSamples(t *testing.T) {
	for statement, want := range map[string]int{
		"minio.DefaultRetryUnit = 0":          1,
		"net.DefaultResolver.PreferGo = true": 1,
		"slog.SetDefault(nil)":                1,
		"o.Unit = minio.DefaultRetryUnit":     0,
	} {
		code := `package p; import ("log/slog"; "net"; "github.com/minio/minio-go/v7"); func f() {` + statement + "}"
		sources, err := parseSources(fstest.MapFS{"p/p.go": {Data: []byte(code)}})
		if err != nil {
			t.Fatal(err)
		}
		if got := checkProcessState(sources[0]); len(got) != want {
			t.Errorf("%s: got %q, want %d problems", statement, got, want)
		}
	}
}
