package bulkcmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/rows"
)

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// openExportDirectory opens the data files of a DynamoDB export as one input. dir is the export's
// directory or its data subdirectory.
func openExportDirectory(ctx context.Context, env *cmdenv.Env, dir string, f *importFlags) (*importInput, error) {
	if f.tableSchema == nil {
		return nil, fmt.Errorf("%s is a directory, which can be imported only into an existing DynamoDB table", dir)
	}
	if data := filepath.Join(dir, "data"); isDirectory(data) {
		dir = data
	}
	in := &importInput{baseState: f.newState()}
	in.stateFile.path = cmp.Or(f.statePath, filepath.Join(dir, importStateSuffix))
	paths, fingerprint, err := listDataFiles(dir, in.stateFile.path)
	if err != nil {
		return nil, err
	}
	manifest, err := readManifest(dir)
	if err != nil {
		return nil, err
	}
	if err := manifest.checkNames(paths); err != nil {
		return nil, err
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf(
			"%s has no data files of a full DynamoDB export; incremental exports are not supported", dir)
	}
	in.baseState.InputFingerprint, in.rows = fingerprint, rows.OpenFiles(paths, f.rowOptions())
	if err := in.loadState(env); err != nil {
		return nil, err
	}
	switch {
	case manifest.files == nil && manifest.ItemCount == nil:
		env.Notef("Found no manifest, so the import cannot check that %s is complete.", dir)
	case in.resumeLine == 0: // otherwise, the interrupted import has checked the same files
		env.Notef("Checking the data files against the export's manifest.")
		err = manifest.checkContents(ctx, paths, f.rowOptions())
	}
	return in, err
}

// listDataFiles returns the files in dir except hidden files, state files and an export's own
// metadata. fingerprint is a hash of their names, sizes and modification times.
func listDataFiles(dir, statePath string) (paths []string, fingerprint string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, "", err
	}
	state, _ := os.Stat(statePath) // nil if there is no state file
	hash := sha256.New()
	for _, e := range entries {
		name, path := e.Name(), filepath.Join(dir, e.Name())
		if strings.HasPrefix(name, ".") || strings.HasPrefix(name, "manifest-") || name == "_started" ||
			strings.HasSuffix(name, importStateSuffix) {
			continue
		}
		switch info, err := os.Stat(path); {
		case err != nil:
			return nil, "", err
		case !info.Mode().IsRegular():
			return nil, "", fmt.Errorf(
				"%s is not a data file; specify the directory of one export (AWSDynamoDB/ID)", path)
		case info.Size() == 0 && strings.HasSuffix(name, ".gz"):
			return nil, "", fmt.Errorf("%s is empty, so it is not a valid gzip file; download it again", path)
		case !os.SameFile(info, state):
			fmt.Fprintf(hash, "%q %d %d\n", name, info.Size(), info.ModTime().UnixNano())
			paths = append(paths, path)
		}
	}
	return paths, hex.EncodeToString(hash.Sum(nil)), nil
}
