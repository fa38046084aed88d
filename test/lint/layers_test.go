package lint

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// layer is a package tree and the layers that it may import. Packages in the same layer may import
// each other.
type layer struct {
	dir            string
	level          int
	allowedImports []string
}

// invariantsDir is the only package that every layer may import.
const invariantsDir = "internal/base/invariants"

// layers is the layer map. A layer may allow imports only from layers with a lower level.
var layers = []layer{
	{"proto", 0, nil},
	{"causal", 0, nil},
	{"storage/extsort", 0, nil},
	{"internal/base/backoff", 0, nil},
	{"internal/protocol/callopts", 0, nil},
	{"internal/base/heap", 0, nil},
	{"internal/protocol/index", 0, nil},
	{invariantsDir, 0, nil},
	{"internal/protocol/merkle", 0, nil},
	{"internal/protocol/leafhash", 0, nil},
	{"internal/encoding/jsonscan", 0, nil},
	{"internal/protocol/tableitem", 0, nil},
	{"internal/protocol/leaseitem", 0, nil},
	{"internal/encoding/plaintext", 0, nil},
	{"internal/encoding/protolimit", 0, nil},
	{"cmd/starling/internal/rows", 0, nil},
	{"internal/encoding/shellquote", 0, nil},
	{"internal/tools/spawn", 0, nil},
	{"internal/encoding/spelling", 0, nil},
	{"internal/encoding/strict", 0, nil},
	{"internal/base/sysmem", 0, nil},
	{"internal/base/task", 0, nil},
	{"internal/protocol/batchkeys", 0, nil},
	{"internal/base/threads", 0, nil},
	{"internal/encoding/timespan", 0, nil},
	{"cmd/starling/internal/timestamp", 0, nil},
	{"internal/base/workers", 0, nil},
	{"internal/base/bufpool", 0, nil},
	{"internal/backup/store", 0, nil},
	{"internal/limit/adaptive", 0, nil},
	{"internal/limit/inflight", 0, nil},
	{"internal/protocol/delivery", 0, nil},
	{"internal/security/identity", 0, nil},
	{"internal/security/secret", 0, nil},

	{"ring", 1, []string{"internal/encoding/strict"}},
	{"coordinator/quorum", 1, []string{"causal"}},
	{"internal/transport/nodehttp", 1, []string{"internal/limit/inflight"}},
	{"internal/protocol/deadspan", 1, []string{"causal"}},
	{"internal/protocol/register", 1, []string{"causal"}},
	{"internal/tools/bench", 1, []string{"internal/base/workers"}},
	{"internal/backup/archive", 1, []string{"causal"}},
	{"internal/limit/budget", 1, []string{"internal/base/workers"}},
	{"internal/security/keyring", 1, []string{"proto"}},
	{"internal/security/tlsconn", 1, []string{"internal/security/identity"}},
	{"internal/transport/wire", 1, []string{"proto", "internal/base/bufpool", "internal/encoding/protolimit"}},

	{"internal/protocol/wan", 2, []string{"ring"}},
	{"storage", 2, []string{
		"causal", "internal/protocol/index", "internal/protocol/merkle", "internal/protocol/register", "internal/base/threads", "internal/base/workers",
		"internal/base/bufpool", "internal/protocol/deadspan", "internal/protocol/leafhash", "internal/encoding/strict", "internal/base/heap",
	}},
	{"internal/metadata", 2, []string{
		"internal/protocol/tableitem", "internal/protocol/callopts",
		"proto", "causal", "ring", "internal/base/backoff", "internal/protocol/index", "internal/base/workers", "internal/encoding/protolimit",
	}},
	{"internal/membership", 2, []string{
		"proto", "ring", "internal/security/keyring", "internal/security/tlsconn", "internal/base/workers",
	}},
	{"internal/protocol/sessiontoken", 2, []string{"causal", "ring", "internal/protocol/callopts"}},
	{"internal/protocol/survival", 2, []string{"ring"}},
	{"internal/protocol/paxos", 2, []string{"ring", "internal/encoding/strict"}},
	{"internal/backup/history", 2, []string{"causal", "internal/backup/archive", "internal/backup/store"}},
	{"internal/backup/spool", 2, []string{"causal", "internal/backup/archive"}},
	{"internal/security/certs", 2, []string{
		"proto", "internal/security/identity", "internal/security/tlsconn", "internal/base/workers",
	}},
	{"internal/transport/frames", 2, []string{"proto", "internal/transport/wire", "internal/encoding/protolimit"}},

	{"coordinator", 3, []string{
		"internal/protocol/tableitem", "internal/protocol/leaseitem",
		"internal/protocol/wan",
		"internal/protocol/delivery",
		"causal", "ring", "coordinator/quorum", "internal/base/backoff", "internal/base/bufpool", "internal/protocol/register", "internal/base/workers",
		"internal/protocol/sessiontoken", "internal/protocol/index", "internal/protocol/deadspan", "internal/protocol/leafhash",
	}},
	{"hinted", 3, []string{
		"causal", "ring", "storage", "internal/base/backoff", "internal/limit/budget", "internal/base/workers",
	}},
	{"internal/backup/maintenance", 3, []string{
		"causal", "internal/backup/archive", "internal/backup/history", "internal/backup/store",
	}},
	{"internal/security/auth", 3, []string{
		"proto", "causal", "ring", "internal/base/backoff", "internal/metadata", "internal/security/identity",
		"internal/security/keyring", "internal/security/secret", "internal/encoding/shellquote", "internal/base/workers",
		"internal/encoding/protolimit",
	}},
	{"internal/transport", 3, []string{
		"proto", "internal/base/backoff", "internal/base/bufpool", "internal/security/tlsconn", "internal/transport/frames",
		"internal/transport/wire", "internal/base/workers",
	}},

	{"internal/transport/inprocess", 4, []string{"proto", "internal/base/workers", "internal/transport/frames"}},
	{"internal/rpcerr", 4, []string{
		"proto", "causal", "ring", "storage", "coordinator", "internal/metadata", "internal/transport",
	}},

	{"internal/transfer", 5, []string{
		"proto", "causal", "ring", "storage", "internal/base/backoff", "internal/limit/budget", "internal/protocol/merkle",
		"internal/metadata", "internal/rpcerr", "internal/base/workers",
	}},

	{"antientropy", 6, []string{
		"proto", "causal", "ring", "storage", "coordinator", "internal/base/backoff", "internal/limit/budget",
		"internal/membership", "internal/protocol/merkle", "internal/metadata", "internal/rpcerr", "internal/transfer",
		"internal/transport", "internal/base/workers",
	}},

	{"internal/backup", 7, []string{
		"proto", "causal", "ring", "storage", "antientropy", "internal/backup/archive", "internal/backup/history",
		"internal/backup/maintenance", "internal/backup/spool", "internal/backup/store", "internal/limit/budget",
		"internal/metadata", "internal/rpcerr", "internal/security/auth", "internal/base/task", "internal/base/workers",
		"internal/protocol/tableitem", "storage/extsort",
	}},

	{"node", 8, []string{
		"internal/protocol/tableitem", "internal/protocol/leaseitem",
		"internal/protocol/delivery",
		"proto", "causal", "ring", "storage", "coordinator", "coordinator/quorum", "hinted", "antientropy",
		"internal/base/backoff", "internal/backup", "internal/backup/archive", "internal/backup/history",
		"internal/protocol/wan",
		"internal/backup/store", "internal/limit/adaptive", "internal/limit/budget", "internal/limit/inflight",
		"internal/protocol/survival",
		"internal/protocol/merkle", "internal/metadata", "internal/protocol/paxos", "internal/protocol/register", "internal/rpcerr",
		"internal/security/auth", "internal/security/certs", "internal/security/identity",
		"internal/security/keyring", "internal/security/secret", "internal/security/tlsconn", "internal/base/task",
		"internal/encoding/timespan", "internal/transfer", "internal/transport", "internal/transport/frames",
		"internal/transport/wire", "internal/transport/inprocess", "internal/membership", "internal/base/workers",
		"internal/base/heap", "internal/encoding/shellquote", "internal/base/sysmem", "internal/transport/nodehttp", "internal/protocol/sessiontoken",
		"internal/base/bufpool", "internal/protocol/deadspan", "internal/protocol/leafhash", "internal/encoding/spelling",
		"internal/protocol/index", "internal/protocol/batchkeys", "internal/protocol/callopts",
	}},
	{"client", 8, []string{
		"proto", "causal", "ring", "internal/base/backoff", "internal/limit/adaptive", "internal/security/identity",
		"internal/protocol/wan", "internal/protocol/leafhash",
		"internal/security/secret", "internal/transport/frames", "internal/transport/wire", "internal/base/workers",
		"internal/protocol/sessiontoken", "internal/protocol/batchkeys", "internal/encoding/spelling", "internal/protocol/callopts",
	}},

	{"lease", 9, []string{"client", "internal/protocol/callopts", "internal/protocol/leaseitem", "internal/base/workers"}},
	{"internal/backup/export", 9, []string{"proto", "causal", "storage", "client", "internal/backup", "internal/backup/archive"}},
	{"client/otelstarling", 9, []string{"client"}},
	{"client/sortkey", 9, []string{}},
	{"cmd/starling/internal/kube", 9, []string{
		"client", "internal/security/certs", "internal/security/identity", "internal/base/workers",
	}},
	{"client/typed", 9, []string{"client"}},
	{"internal/tools/humanize", 9, []string{"client", "internal/encoding/plaintext"}},
	{"internal/tools/txnjson", 9, []string{"client", "internal/encoding/timespan", "internal/encoding/jsonscan"}},

	{"internal/tools/doctor", 10, []string{"client", "ring", "internal/protocol/survival", "internal/tools/humanize", "internal/encoding/shellquote"}},

	// The console and both HTTP APIs are clients of their node. The binary passes them in through node.Options.
	{"node/console", 11, []string{
		"internal/tools/doctor", "client", "ring", "internal/tools/humanize", "internal/transport/nodehttp", "internal/encoding/shellquote",
		"internal/base/workers", "internal/encoding/plaintext",
	}},
	{"node/httpapi", 11, []string{
		"internal/protocol/sessiontoken", "internal/metadata",
		"client", "lease", "node", "internal/limit/inflight", "internal/transport/nodehttp", "internal/security/tlsconn",
		"internal/encoding/timespan", "internal/transport/inprocess", "internal/base/workers", "proto", "internal/tools/txnjson",
		"internal/encoding/jsonscan",
	}},
	{"node/dynamodb", 11, []string{
		"internal/protocol/tableitem",
		"proto", "causal", "ring", "client", "lease", "node", "internal/base/backoff", "internal/protocol/index",
		"internal/limit/inflight", "internal/metadata", "internal/transport/nodehttp", "internal/base/workers",
		"internal/encoding/jsonscan", "internal/transport/inprocess",
	}},
	{"examples", 10, []string{"client", "lease"}},

	// The packages that all commands share must not depend on a command or on the server.
	{"cmd/starling/internal/cli/render", 11, []string{
		"client", "lease", "internal/tools/doctor", "internal/tools/humanize", "internal/encoding/shellquote",
	}},
	{"cmd/starling/internal/cli/cmdenv", 12, []string{
		"client", "lease", "cmd/starling/internal/cli/render", "internal/security/identity",
		"internal/security/secret", "internal/encoding/shellquote", "internal/base/workers", "internal/transport/nodehttp", "internal/encoding/plaintext",
	}},
	{"cmd/starling/internal/cli/cmdflag", 13, []string{
		"client", "cmd/starling/internal/cli/cmdenv", "cmd/starling/internal/cli/render", "internal/encoding/timespan",
		"cmd/starling/internal/timestamp",
	}},
	{"cmd/starling/internal/cli", 14, []string{
		"internal/protocol/tableitem", "internal/metadata", "internal/backup/export", "internal/protocol/survival",
		"internal/base/backoff", "cmd/starling/internal/cli/cmdenv", "cmd/starling/internal/cli/cmdflag",
		"cmd/starling/internal/cli/render", "client", "lease", "node", "node/console", "internal/backup",
		"internal/backup/archive", "internal/backup/history", "internal/backup/maintenance",
		"internal/backup/store", "internal/tools/bench", "internal/tools/doctor", "internal/base/heap", "internal/tools/humanize",
		"cmd/starling/internal/rows", "internal/security/certs", "internal/security/identity",
		"internal/security/secret", "internal/tools/spawn", "internal/base/threads", "internal/encoding/shellquote",
		"internal/encoding/timespan", "internal/base/workers", "cmd/starling/internal/kube", "internal/transport/nodehttp",
		"internal/base/sysmem", "node/httpapi", "node/dynamodb", "internal/tools/txnjson", "internal/encoding/jsonscan", "ring",
	}},

	{"cmd/starling", 15, []string{"cmd/starling/internal/cli"}},
}

// nodePackages lists the packages of the node layer in dependency order. Each package may import
// only those that precede it.
var nodePackages = []string{
	"node/config", "node/fault", "node/clockguard", "node/cluster", "node/top",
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
var testHelpers = []string{"test", "client/clienttest", "internal/testcluster", "deploy"}

// toolPackages lists the packages that belong to no layer and must not be imported.
var toolPackages = []string{"proto/protogen", "test/lint"}

// restrictedDeps lists third-party packages and the directories that may import them. The first
// matching entry applies. Tests and test helpers are exempt.
var restrictedDeps = []struct {
	importPath string
	importers  []string
}{
	// Package node imports vfs only to pass the file system to lower layers.
	{"github.com/cockroachdb/pebble/v2/vfs", []string{
		"storage", "storage/extsort", "internal/backup/spool", "node", "internal/backup", "internal/backup/undo",
		"internal/backup/export",
	}},
	{"github.com/cockroachdb/pebble", []string{"storage", "storage/extsort"}},
	// Package node imports memberlist only to pass the gossip transport to internal/membership.
	{"github.com/hashicorp/memberlist", []string{"internal/membership", "node", "node/fault"}},
	{"github.com/minio/minio-go", []string{"internal/backup/store"}},
	// Programs that import only the client must not link OpenTelemetry.
	{"go.opentelemetry.io", []string{"client/otelstarling", "node/telemetry/tracing"}},
}

// findLayer returns the most specific layer that contains dir.
func findLayer(dir string) (found layer, ok bool) {
	for _, l := range layers {
		if within(dir, l.dir) && len(l.dir) > len(found.dir) {
			found, ok = l, true
		}
	}
	return found, ok
}

func isTestHelper(dir string) bool {
	return slices.ContainsFunc(testHelpers, func(tree string) bool { return within(dir, tree) })
}

// checkLayers reports imports that the layer map does not allow. A test may also import test
// helpers and any layer at or below its own level.
func checkLayers(s source) (problems []string) {
	from, known := findLayer(s.dir())
	helper, tool := isTestHelper(s.dir()), slices.Contains(toolPackages, s.dir())
	if !known && !helper && !tool {
		return []string{fmt.Sprintf("%s: package %s is in no layer; add it to test/lint/layers_test.go", s.name, s.dir())}
	}
	for _, name := range s.imports() {
		dir, inModule := strings.CutPrefix(name, module+"/")
		if !inModule || dir == invariantsDir {
			continue
		}
		to, known := findLayer(dir)
		ok := known && (to.dir == from.dir || slices.Contains(from.allowedImports, to.dir))
		switch {
		case slices.Contains(toolPackages, dir):
			ok = false
		case isTestHelper(dir):
			ok = s.isTest() || helper
		case helper || tool:
			ok = known
		case s.isTest():
			ok = ok || known && to.level <= from.level
		}
		if !ok {
			problems = append(problems,
				fmt.Sprintf("%s: %s may not import %s: see test/lint/layers_test.go", s.name, s.dir(), dir))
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

// TestLayerMapPointsDown checks that each allowed import names a layer with a lower level.
func TestLayerMapPointsDown(t *testing.T) {
	for _, from := range layers {
		for _, name := range from.allowedImports {
			i := slices.IndexFunc(layers, func(l layer) bool { return l.dir == name })
			if i < 0 {
				t.Errorf("%s may import %s, which is not a layer", from.dir, name)
				continue
			}
			if layers[i].level >= from.level {
				t.Errorf("%s (level %d) may import %s (level %d)", from.dir, from.level, name, layers[i].level)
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
