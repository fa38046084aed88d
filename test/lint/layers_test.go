package lint

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// architecturePage has the package map, which defines the order of the folders.
const architecturePage = "docs/internals/architecture.md"

// folder is a row of the package map.
type folder struct{ layer, dir string }

// packageMap lists the folders in dependency order.
type packageMap []folder

var packageMapRow = regexp.MustCompile("(?m)^\\|([^|]*)\\| `([^`]+)` \\|")

var readPackageMap = sync.OnceValues(func() (packageMap, error) {
	page, err := os.ReadFile("../../" + architecturePage)
	_, table, _ := strings.Cut(string(page), "## Package map")
	var m packageMap
	var layer string
	for _, row := range packageMapRow.FindAllStringSubmatch(table, -1) {
		layer = cmp.Or(strings.TrimSpace(row[1]), layer)
		m = append(m, folder{layer, row[2]})
	}
	return m, err
})

// find returns the index of the innermost folder that contains dir, or -1.
func (m packageMap) find(dir string) int {
	found := -1
	for i, f := range m {
		if within(dir, f.dir) && (found < 0 || within(f.dir, m[found].dir)) {
			found = i
		}
	}
	return found
}

// forbiddenLinks lists, by package, the dependencies that it must not have, even indirectly, although the
// order of the package map allows them.
var forbiddenLinks = map[string][]string{
	"client":       {"github.com/cockroachdb/pebble/v2", "github.com/hashicorp/memberlist", "internal/peerpb"},
	"lease":        {"github.com/cockroachdb/pebble/v2", "github.com/hashicorp/memberlist", "internal/peerpb"},
	"coordinator":  {"storage"},
	"node":         {"client"},
	"node/console": {"node"},
	// This package imports the others that all commands share.
	"cmd/starling/internal/cli/cmdflag": {"node"},
}

// nodePackages lists the packages of the node layer in dependency order. Each package may import
// only those that precede it.
var nodePackages = []string{
	"node/config", "node/fault", "node/clockguard", "node/cluster", "node/top", "node/telemetry/profiles",
	"node/topology/planner", "node/topology/healing", "node/telemetry", "node/telemetry/slowlog", "node/telemetry/tracing",
	"node/telemetry/diagnostics", "node/topology/consensus", "node/quota", "node/admission", "node/peers", "node/replica",
	"node/heartbeat", "node/security", "node/handoff", "node/activity", "node/indexing", "node/replag",
	"node/diskgrowth", "node/topology", "node/transaction", "node/kv", "node/admin", "node", "node/console", "node/httpapi",
	"node/dynamodb/attr", "node/dynamodb/expr", "node/dynamodb/sigv4", "node/dynamodb/table", "node/dynamodb/stream",
	"node/dynamodb",
}

// testHelpers lists the package trees that support tests. They may import any layer, and only tests
// and other helpers may import them. client/clienttest is public, and depends on
// internal/testcluster.
var testHelpers = []string{"test", "client/clienttest", "internal/testcluster", "internal/transport/wire/wiretest", "deploy"}

// toolPackages lists the packages that belong to no layer and must not be imported.
var toolPackages = []string{"proto/protogen", "test/lint"}

// restrictedDeps lists third-party packages and the directories that may import them. The first
// matching entry applies. Tests and test helpers are exempt.
var restrictedDeps = []struct {
	importPath string
	importers  []string
}{
	// Package node imports vfs only to pass the file system to lower layers, setupcmd only for a file lock, and
	// bulkcmd only to call extsort.
	{"github.com/cockroachdb/pebble/v2/vfs", []string{
		"storage", "storage/extsort", "internal/backup/spool", "node", "internal/backup", "internal/backup/undo",
		"internal/backup/export", "internal/backup/restore", "cmd/starling/internal/cli/setupcmd",
		"cmd/starling/internal/cli/bulkcmd",
	}},
	{"github.com/cockroachdb/pebble", []string{"storage", "storage/extsort"}},
	// Package node imports memberlist only to pass the gossip transport to internal/membership.
	{"github.com/hashicorp/memberlist", []string{"internal/membership", "node", "node/fault"}},
	{"github.com/go-jose/go-jose", []string{"internal/security/oidc"}},
	{"github.com/minio/minio-go", []string{"internal/backup/store"}},
	// Programs that import only the client must not link OpenTelemetry.
	{"go.opentelemetry.io", []string{"client/otelstarling", "node/telemetry/tracing"}},
}

func isTestHelper(dir string) bool {
	return slices.ContainsFunc(testHelpers, func(tree string) bool { return within(dir, tree) })
}

// checkLayers reports imports that the package map does not allow. A test may also import test helpers
// and its whole layer, and a client's test may import the server.
func checkLayers(s source) (problems []string) {
	m, err := readPackageMap()
	if err != nil {
		return []string{err.Error()}
	}
	from := m.find(s.dir())
	helper, tool := isTestHelper(s.dir()), slices.Contains(toolPackages, s.dir())
	if from < 0 && !helper && !tool {
		return []string{fmt.Sprintf("%s: package %s is in no layer; add it to %s", s.name, s.dir(), architecturePage)}
	}
	for _, name := range s.imports() {
		dir, inModule := strings.CutPrefix(name, module+"/")
		if !inModule {
			continue
		}
		to := m.find(dir)
		ok := to <= from
		switch {
		case slices.Contains(toolPackages, dir):
			ok = false
		case isTestHelper(dir):
			ok = s.isTest() || helper
		case helper || tool || to < 0:
			ok = to >= 0
		case s.isTest():
			ok = ok || m[to].layer == m[from].layer || m[from].layer == "Clients" && to <= m.find("node")
		}
		if !ok {
			problems = append(problems, fmt.Sprintf("%s: %s may not import %s: see %s", s.name, s.dir(), dir, architecturePage))
		}
	}
	return problems
}

// checkDependencies reports imports that restrictedDeps does not allow.
func checkDependencies(s source) (problems []string) {
	for _, name := range s.imports() {
		for _, dep := range restrictedDeps {
			if !within(name, dep.importPath) {
				continue
			}
			if !s.isTest() && !isTestHelper(s.dir()) && !slices.Contains(dep.importers, s.dir()) {
				problems = append(problems, fmt.Sprintf("%s: only %v may import %s", s.name, dep.importers, name))
			}
			break
		}
	}
	return problems
}

func TestPackageMapListsExistingFolders(t *testing.T) {
	m, err := readPackageMap()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range m {
		if _, err := os.Stat("../../" + f.dir); err != nil {
			t.Error(err)
		}
	}
}

func TestNoForbiddenLinks(t *testing.T) {
	sources, err := parseSources(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	edges := map[string]map[string]string{}
	for _, s := range slices.DeleteFunc(sources, source.isTest) {
		if edges[s.dir()] == nil {
			edges[s.dir()] = map[string]string{}
		}
		for _, name := range s.imports() {
			edges[s.dir()][strings.TrimPrefix(name, module+"/")] = s.name + " imports " + name
		}
	}
	for from, targets := range forbiddenLinks {
		for _, to := range targets {
			if chain := findPath(edges, from, to, map[string]bool{}); chain != nil {
				t.Errorf("%s must not depend on %s:\n%s", from, to, strings.Join(chain, "\n"))
			}
		}
		for _, name := range append(targets, from) {
			if findPath(edges, "cmd/starling", name, map[string]bool{}) == nil {
				t.Errorf("a rule names %s, which is not part of the binary", name)
			}
		}
	}
}

// TestNodeImportOrder checks that nodePackages is complete and that imports follow its order. For
// example, node/kv must not depend on node/admin, and neither may depend on node.
func TestNodeImportOrder(t *testing.T) {
	sources, err := parseSources(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for _, s := range sources {
		position := slices.Index(nodePackages, s.dir())
		if !within(s.dir(), "node") || s.isTest() {
			continue
		}
		if seen[s.dir()] = true; position < 0 {
			t.Errorf("%s is in a package that nodePackages does not list", s.name)
			continue
		}
		for _, name := range s.imports() {
			if other := slices.Index(nodePackages, strings.TrimPrefix(name, module+"/")); other >= position {
				t.Errorf("%s may not import %s, which follows it in nodePackages", s.name, nodePackages[other])
			}
		}
	}
	if len(seen) != len(nodePackages) {
		t.Errorf("found %d packages under node, but nodePackages lists %d", len(seen), len(nodePackages))
	}
}
