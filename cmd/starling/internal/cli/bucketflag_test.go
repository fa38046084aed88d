package cli

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// bucketCommands has a case for every command with a positional bucket: the arguments that follow
// the bucket, and text that the command sends or prints only if it uses the bucket "probe".
var bucketCommands = map[string]struct{ args, evidence string }{
	"query":            {"k", `"bucket":"probe"`},
	"scan":             {"", `"bucket":"probe"`},
	"watch":            {"", `"bucket":"probe"`},
	"import":           {"$DIR/rows.csv --partition-key id --state $NEW", `"bucket":{"name":"probe"`},
	"export":           {"", `"bucket":"probe"`},
	"repair":           {"", `"bucket":"probe"`},
	"verify":           {"", `"bucket":"probe"`},
	"restore":          {"--at latest --to new", `"bucket":"probe"`},
	"undo":             {"--from 2m --to 1m", `"bucket":"probe"`},
	"drill restore":    {"", `"probe"`},
	"cluster replicas": {"1", `"bucket":"probe"`},
	"bucket create":    {"", `"name":"probe"`},
	"bucket alter":     {"-r one", `"name":"probe"`},
	"bucket limit":     {"--max-bytes 7GB", `"pattern":"probe"`},
	"bucket show":      {"", `"bucket":"probe"`},
	"bucket drop":      {"", `"name":"probe"`},
	"index create":     {"i /a", `"bucket":"probe"`},
	"index drop":       {"i", `"bucket":"probe"`},
	"index list":       {"", `"bucket":"probe"`},

	"cluster self-healing expendable": {"", `"expendableBuckets":["probe"]`},
	"cluster self-healing protect":    {"", `"protectedBuckets":["probe"]`},
}

// TestEveryBucketCommandAcceptsTheFlag checks that every command that takes a bucket accepts
// -b/--bucket. It walks the command tree to cover future commands too.
func TestEveryBucketCommandAcceptsTheFlag(t *testing.T) {
	for _, cmd := range defaultCommandTree() {
		name, flag := commandName(cmd), cmd.Flags().Lookup("bucket")
		_, arguments, _ := strings.Cut(cmd.Use, " ")
		positional := strings.Contains(arguments, "BUCKET") || strings.HasPrefix(name, "bucket ") && arguments != ""
		if (positional || flag != nil) && (flag == nil || flag.Shorthand != "b") {
			t.Errorf("starling %s takes a bucket but does not accept -b/--bucket", name)
		}
		if short := cmd.Flags().ShorthandLookup("b"); short != nil && short != flag {
			t.Errorf("starling %s uses -b for --%s", name, short.Name)
		}
		if _, tested := bucketCommands[name]; tested != positional {
			t.Errorf("starling %s: positional bucket is %v, but entry in bucketCommands is %v",
				name, positional, tested)
		}
	}
}

func TestBucketFlagSelectsTheBucket(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		r := newCommandRecorder(t, dir)
		for name, c := range bucketCommands {
			want := r.run(name, "probe "+c.args, "")
			for _, args := range []string{"probe " + c.args, "-b probe " + c.args, c.args + " --bucket probe"} {
				if got := r.run(name, args, ""); got.code != want.code || !got.contains(c.evidence) {
					t.Errorf("starling %s %s: want exit %d and %s, got %v", name, args, want.code, c.evidence, got)
				}
			}
			for args, message := range map[string]string{
				"probe " + c.args + " -b probe": "omit the BUCKET argument",
				"probe " + c.args + " -b other": "omit the BUCKET argument",
				c.args + " -b probe -b other":   `--bucket is given twice ("probe" and "other")`,
				c.args + " --bucket=":           "the bucket name must not be empty",
			} {
				if got := r.run(name, args, ""); got.code != cmdenv.ExitUsage ||
					got.requestLog != "" || !got.contains(message) {
					t.Errorf("starling %s %s: want the usage error %q, got %v", name, args, message, got)
				}
			}
		}
		for _, name := range []string{"user grant", "user revoke"} {
			if got := r.run(name, "app read -b probe", ""); !got.contains(`"bucket":"probe"`) {
				t.Errorf("starling %s -b does not send the bucket: %v", name, got)
			}
		}
		if got := r.run("import", "-b probe", ""); got.code != cmdenv.ExitUsage || !got.contains("FILE is missing") {
			t.Errorf("import without a file: %v", got)
		}

		c, buckets := cli{cluster: r.cluster}, []string{"counts", "default", "leases", "other"}
		for _, test := range []struct {
			line, directive string
			want            []string
		}{
			{"scan -b ", directiveNoFiles, buckets},
			{"import rows.csv --bucket ", directiveNoFiles, buckets},
			{"cluster replicas -b ", directiveNoFiles, buckets},
			{"bucket create -b ", directiveNoFiles, nil},
			{"scan -b counts ", directiveNoFiles, nil},
			{"import -b counts ", directiveDefault, nil},
			{"import -b counts rows.csv ", directiveNoFiles, nil},
		} {
			got, directive := c.runCompletion(t, strings.Split(test.line, " ")...)
			if !slices.Equal(got, test.want) || directive != test.directive {
				t.Errorf("%q completes to %q %s, want %q %s", test.line, got, directive, test.want, test.directive)
			}
		}
	})
}
