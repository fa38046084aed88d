package bulkcmd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/rows"
	"github.com/starling-db/starling/internal/base/workers"
)

// lateWriteWindow is how long after an import's last save one of its writes can still take effect. Nodes
// reject a request ID that is 60 s old. The rest covers checkpointInterval and clock offsets.
const lateWriteWindow = 65 * time.Second

// openChain checks a chain of exports and opens their data files as one input, oldest first.
//
// The importer writes the rows of each key in input order, and a resumed import repeats every row after
// its checkpoint. Each item therefore ends in the state that its last record describes.
func openChain(ctx context.Context, env *cmdenv.Env, chain []chainExport, f *importFlags) (*importInput, error) {
	if f.skipRows != 0 || f.keepSiblings {
		return nil, cmdenv.Usagef("--skip-rows and --keep-siblings do not apply to incremental DynamoDB exports")
	}
	warnings, err := checkChain(chain, f.allowPartial)
	if err != nil {
		return nil, err
	}
	for _, warning := range warnings {
		env.Notef("Warning: %s.", warning)
	}
	in := &importInput{baseState: f.newState(), changeFiles: map[string]bool{}, exportTime: chain[len(chain)-1].end()}
	in.stateFile.path = cmp.Or(f.statePath, filepath.Join(dataDirectory(chain[0].dir), importStateSuffix))
	var allFiles []dataFile
	pathsByExport := make([][]string, len(chain))
	for n, export := range chain {
		files, err := export.dataFiles(in.stateFile.path)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", export.dir, err)
		}
		allFiles = append(allFiles, files...)
		for _, file := range files {
			pathsByExport[n] = append(pathsByExport[n], file.path)
			in.changeFiles[file.path] = export.isIncremental()
		}
	}
	paths, fingerprint := pathsAndFingerprint(allFiles)
	in.baseState.InputFingerprint, in.rows = fingerprint, rows.OpenFiles(paths, f.rowOptions())
	in.copiedFiles = findCopiedFiles(ctx, paths, f.rowOptions())
	if err := in.loadState(env); err != nil {
		return nil, err
	}
	if in.resume.Line == 0 { // otherwise, the interrupted import has checked the same files
		env.Notef("Checking the data files against the manifests.")
		for n, export := range chain {
			if err := export.manifest.checkContents(ctx, pathsByExport[n], f.rowOptions()); err != nil {
				return nil, fmt.Errorf("%s: %w", export.dir, err)
			}
		}
	}
	if first := chain[0]; first.isIncremental() {
		env.Notef("The changes begin at %s. The import cannot check that table %s has all earlier exports.",
			formatExportTime(first.ExportFromTime), f.bucket)
	}
	return in, in.awaitLateWrites(ctx, env)
}

// awaitLateWrites waits until no write of an interrupted import can take effect. Such a write could
// otherwise replace the version from a later export.
func (in *importInput) awaitLateWrites(ctx context.Context, env *cmdenv.Env) error {
	if info, err := os.Stat(in.stateFile.path); err == nil {
		if wait := lateWriteWindow - max(time.Since(info.ModTime()), 0); wait > 0 {
			env.Notef("Waiting %.0f s, until the unanswered writes of the interrupted import have expired.", wait.Seconds())
			if !workers.Sleep(ctx, wait) {
				return ctx.Err()
			}
		}
	}
	// The next run must wait even if this one completes no row. recordBatch reports a failure to save.
	_ = in.saveState(in.resume)
	return nil
}
