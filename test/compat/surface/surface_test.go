package surface

import (
	"cmp"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
)

var (
	rewrite   = flag.Bool("rewrite", false, "regenerate testdata with the previous release")
	writeFlag = flag.String("write", "", "file to write the list of this tree to; -rewrite passes it to the release")
)

const root = "../../.."

// stablePackages lists the packages whose entire exported API must stay compatible.
var stablePackages = []string{"client", "client/clienttest", "client/otelstarling", "client/typed", "lease"}

// exposedTypes lists, by package, the other types that must stay compatible because they appear in the
// API of the public packages.
var exposedTypes = map[string][]string{
	"causal": {"Actor", "Dot", "HLC", "RequestID"},
	"ring": {
		"Block", "Centers", "Epoch", "Facts", "Group", "Layout", "Member", "NodeChange", "NodeID", "PartitionMove",
		"Preview", "PreviewN", "Pull", "Quorums", "Resize", "Resized", "Rule", "Target", "Token", "Verdict",
		"Warning", "WarningKind", "ZoneSpread",
	},
}

func listAPIAndWireSchema(t *testing.T) []string {
	t.Helper()
	lines := listWireSchema()
	for _, dir := range slices.AppendSeq(slices.Clone(stablePackages), maps.Keys(exposedTypes)) {
		exported, err := listAPI(filepath.Join(root, dir))
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range exported {
			name := strings.FieldsFunc(line, func(r rune) bool { return r == '.' || r == ' ' })[1]
			if types, partly := exposedTypes[dir]; !partly || slices.Contains(types, name) {
				lines = append(lines, line)
			}
		}
	}
	slices.Sort(lines)
	return lines
}

// TestAPIAndWireSchemaAreCompatible checks that the Go API and the wire protocol still have every
// entry that the previous release recorded, or its replacement in deletedAPI, except for reservedFields.
// Additions are allowed.
func TestAPIAndWireSchemaAreCompatible(t *testing.T) {
	if *writeFlag != "" {
		if err := os.WriteFile(*writeFlag,
			[]byte(strings.Join(listAPIAndWireSchema(t), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	current := listAPIAndWireSchema(t)
	checkGolden(t, "surface.txt", func(t *testing.T, had string) {
		for _, line := range slices.AppendSeq(slices.Clone(reservedFields), maps.Keys(deletedAPI)) {
			if !strings.Contains(had, "\n"+line+"\n") || slices.Contains(current, line) {
				t.Errorf("listed as deleted, but still exists or is not in the release:\n  %s", line)
			}
		}
		for line := range strings.Lines(had) {
			line = strings.TrimSuffix(line, "\n")
			_, found := slices.BinarySearch(current, cmp.Or(deletedAPI[line], line))
			if !found && !slices.Contains(reservedFields, line) {
				t.Errorf("removed or changed since the release:\n  %s", line)
			}
		}
	})
}

// checkGolden calls check with the content of the previous release's golden file. With -rewrite, the release
// first regenerates the file by running the calling test with -write.
func checkGolden(t *testing.T, file string, check func(t *testing.T, golden string)) {
	test := t.Name()
	release.Latest(t, func(t *testing.T, r release.Release) {
		if *rewrite {
			r.GenerateGolden(t, root, "surface", test, r.Testdata(file))
		}
		golden, err := os.ReadFile(r.Testdata(file))
		if err != nil {
			t.Fatal(err)
		}
		check(t, string(golden))
	})
}
