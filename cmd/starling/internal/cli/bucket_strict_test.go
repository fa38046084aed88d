package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// wantMode checks the quorum mode with which the item k of a bucket is read.
func (l *lifecycle) wantMode(bucket, mode string, flags ...string) {
	l.Helper()
	r := l.cli.run(l, append([]string{"get", "k", "-b", bucket, "--explain"}, flags...)...)
	if !strings.Contains(r.out+r.stderr, ", "+mode+",") {
		l.Errorf("a read in %s with %v was not %s: %+v", bucket, flags, mode, r)
	}
}

func TestStrictBucket(t *testing.T) {
	withLifecycle(t, []dataKind{tableKind}, func(l *lifecycle) {
		l.command("bucket", "create", "b", "--strict")
		l.command("bucket", "create", "b")
		l.command("set", "k", "v", "-b", "b")
		l.wantMode("b", "strict")
		l.wantMode("b", "sloppy", "--sloppy")
		for _, format := range []string{"table", "json"} {
			l.want(format+" shows the setting", strings.Contains(l.command("bucket", "show", "b", "-o", format), "strict"), true)
		}
		l.want("both flags", l.cli.run(l, "bucket", "alter", "b", "--strict", "--sloppy").code, cmdenv.ExitUsage)
		l.want("create --sloppy", l.cli.run(l, "bucket", "create", "b", "--sloppy").code,
			l.cli.run(l, "bucket", "create", "b", "--conflict", "lww").code)

		l.command("bucket", "alter", "table", "--strict")
		l.checkAll()

		file := filepath.Join(l.TempDir(), "export.jsonl")
		l.must(nil, os.WriteFile(file, []byte(l.command("export", "b", "-o", "json")), 0o600))
		l.command("import", "imported", file)
		l.wantMode("imported", "strict")
		l.command("bucket", "create", "sloppy")
		l.want("import warns of a sloppy bucket", strings.Contains(l.cli.run(l, "import", "sloppy", file).stderr, "is not strict"), true)

		at := l.restorePoint()
		l.command("bucket", "create", "empty")
		for _, target := range []string{"new", "empty"} {
			l.command("restore", "b", "--at", at, "--to", target, "--apply")
			l.wantMode(target, "strict")
		}
		l.command("bucket", "alter", "new", "--sloppy")
		l.wantMode("new", "sloppy")

		l.replaceCluster()
		l.command("restore", "--all", "--at", at, "--apply")
		l.wantMode("b", "strict")
	})
}
