package cli

import (
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

var restoreAllFlags = testedIn("restore_all_test.go", "--all", "--no-users", "--enable-backups")

func TestRestoreAllFlags(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		r := newCommandRecorder(t, dir)
		for args, message := range map[string]string{
			"--all carts":                             "remove the bucket name",
			"--all -b carts":                          "remove the bucket name",
			"--all --to new":                          "--to cannot be combined with --all",
			"--all --prefix p":                        "--prefix cannot be combined with --all",
			"--all --at=":                             "--at is required",
			"carts --at 5m --to new --no-users":       "--no-users requires --all",
			"carts --at 5m --to new --enable-backups": "--enable-backups requires --all",
			"--at 5m --to new":                        "BUCKET",
		} {
			if got := r.run("restore", args, ""); got.code != cmdenv.ExitUsage || got.requestLog != "" ||
				!got.contains(message) {
				t.Errorf("starling restore %s: want the usage error %q, got %v", args, message, got)
			}
		}
		for args, sent := range map[string]string{
			"--all --no-users":                `"skipUsers":true`,
			"--all --allow-partial":           `"allowPartial":true`,
			"--all --cluster 00ff":            `"cluster":"00ff"`,
			"--all --at 2026-05-04T12:03:06Z": `"atMs":"1777896186000"`,
			"--all --apply":                   `"apply":true`,
		} {
			if got := r.run("restore", args, ""); !got.contains(sent) {
				t.Errorf("starling restore %s: want %s in the request, got %v", args, sent, got)
			}
		}
	})
}
