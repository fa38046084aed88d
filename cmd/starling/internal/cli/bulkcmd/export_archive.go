package bulkcmd

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/export"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// clusterFlagNames lists the flags of export that concern only a running cluster.
var clusterFlagNames = []string{
	"read", "consistency", "sloppy", "strict", "addr", "datacenter", "cert-dir", "token-file", "timeout",
}

// exportFromArchive runs export --at.
func exportFromArchive(cmd *cobra.Command, env *cmdenv.Env, f *exportFlags) error {
	for _, name := range clusterFlagNames {
		if cmd.Flags().Changed(name) {
			return cmdenv.Usagef("--%s does not apply to export --at, which contacts no cluster: remove the flag", name)
		}
	}
	tempDir, err := f.tempDir()
	if err != nil {
		return err
	}
	req := f.snapshot.Request
	req.Bucket, req.Prefix = f.bucket, []byte(f.prefix)
	if f.resume {
		var old exportState
		if _, err := (stateFile{path: f.statePath}).load(&old); err != nil {
			return err
		}
		if old.At == f.snapshot.At { // "latest" or "5m" would now select a later time
			req.At = old.SnapshotTime
		}
	}
	return f.snapshot.WithSource(cmd.Context(), env, req, func(source *export.Source) error {
		if schema, err := table.ParseSchema(source.Bucket().Schema); err == nil {
			if err := schema.CheckNumbersEncoded(req.Prefix); err != nil {
				return cmdenv.Usagef("--prefix: bucket %s is a DynamoDB table: %w", f.bucket, err)
			}
		}
		return runExport(env, f, exportSource{
			cluster: hex.EncodeToString(source.Plan.Restore.GetClusterId()),
			bucket:  source.Bucket(),
			time:    source.Plan.At.Next().Time().UTC(),
			scan: func(resume []byte) iter.Seq2[client.Page, error] {
				return scanWithProgress(cmd.Context(), env, source, export.ScanOptions{TempDir: tempDir, Resume: resume})
			},
		})
	})
}

// tempDir returns the directory in which to sort. It prefers that of the output to $TMPDIR, which is
// often in memory.
func (f *exportFlags) tempDir() (string, error) {
	if f.snapshot.TempDir == "" && f.outputPath != "" && !f.toStream {
		dir := filepath.Dir(f.outputPath)
		_, err := os.Stat(dir)
		return dir, err
	}
	dir := cmp.Or(f.snapshot.TempDir, os.TempDir())
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return "", cmdenv.Usagef("--temp-dir: %q is not a directory", dir)
	}
	return dir, nil
}

// scanWithProgress shows the progress of reading the archive, which ends before the first page.
func scanWithProgress(
	ctx context.Context, env *cmdenv.Env, source *export.Source, opts export.ScanOptions,
) iter.Seq2[client.Page, error] {
	return func(yield func(client.Page, error) bool) {
		bar := env.NewProgress("reading the archive", -1, false)
		opts.Progress = func(n int64) { bar.Update(n, 0, fmt.Sprintf("reading the archive: %d records", n)) }
		for page, err := range source.Scan(ctx, opts) {
			bar.Finish()
			if errors.As(err, new(*history.IncompleteError)) {
				err = fmt.Errorf("%w; choose another time, or add --allow-partial", err)
			}
			if !yield(page, err) {
				return
			}
		}
	}
}
