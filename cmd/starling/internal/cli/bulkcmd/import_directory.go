package bulkcmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/rows"
)

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// dataDirectory returns the data subdirectory of dir, or dir if it has none.
func dataDirectory(dir string) string {
	if data := filepath.Join(dir, "data"); isDirectory(data) {
		return data
	}
	return dir
}

// openDirectories opens a chain of DynamoDB exports, or a single directory of items.
func openDirectories(
	ctx context.Context, env *cmdenv.Env, c *client.Client, dirs []string, f *importFlags,
) (*importInput, error) {
	if f.tableSchema == nil {
		return nil, fmt.Errorf("%s is a directory, which can be imported only into an existing DynamoDB table", dirs[0])
	}
	chain, err := findChain(dirs)
	if err != nil {
		return nil, err
	}
	if chain != nil {
		return openChain(ctx, env, chain, f)
	}
	return openExportDirectory(ctx, env, c, dataDirectory(dirs[0]), f)
}

// openExportDirectory opens the data files in dir, such as those of a full export, as one input.
func openExportDirectory(
	ctx context.Context, env *cmdenv.Env, c *client.Client, dir string, f *importFlags,
) (*importInput, error) {
	in := &importInput{baseState: f.newState()}
	in.stateFile.path = cmp.Or(f.statePath, filepath.Join(dir, importStateSuffix))
	files, err := listDataFiles(dir, in.stateFile.path)
	if err != nil {
		return nil, err
	}
	if files, err = skipOtherTables(ctx, env, c, files, f.bucket); err != nil {
		return nil, err
	}
	paths, fingerprint := pathsAndFingerprint(files)
	manifest, err := readManifest(dir)
	if err != nil {
		return nil, err
	}
	if err := manifest.checkNames(paths); err != nil {
		return nil, err
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("%s has no data files", dir)
	}
	in.baseState.InputFingerprint, in.rows = fingerprint, rows.OpenFiles(paths, f.rowOptions())
	in.copiedFiles = findCopiedFiles(ctx, paths, f.rowOptions())
	if err := in.loadState(env); err != nil {
		return nil, err
	}
	switch {
	case manifest.files == nil && manifest.ItemCount == nil:
		env.Notef("Found no manifest, so the import cannot check that %s is complete.", dir)
	case in.resume.Line == 0: // otherwise, the interrupted import has checked the same files
		env.Notef("Checking the data files against the export's manifest.")
		err = manifest.checkContents(ctx, paths, f.rowOptions())
	}
	if err == nil && manifest.summary != nil { // the next command may import an increment of this export
		err = in.awaitLateWrites(ctx, env)
	}
	return in, err
}

// dataFile is one file of a directory that is imported.
type dataFile struct {
	path string
	info os.FileInfo
}

// isNamedAfter reports whether the file has the name of a table, apart from case and extensions.
func (f dataFile) isNamedAfter(table string) bool {
	name := f.info.Name()
	for _, extension := range []string{".gz", ".zst", ".json", ".jsonl", ".ndjson"} {
		name = strings.TrimSuffix(name, extension)
	}
	return strings.EqualFold(name, table)
}

// skipOtherTables handles a directory with one file per table, because scans and bare items do not
// name their table. If a file is named after the target, it drops those named after other tables.
func skipOtherTables(
	ctx context.Context, env *cmdenv.Env, c *client.Client, files []dataFile, target string,
) ([]dataFile, error) {
	if !slices.ContainsFunc(files, func(f dataFile) bool { return f.isNamedAfter(target) }) {
		return files, nil
	}
	buckets, err := c.ListBuckets(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(files, func(f dataFile) bool {
		at := slices.IndexFunc(buckets, func(b client.Bucket) bool { return f.isNamedAfter(b.Name) && isTable(&b) })
		if at < 0 || f.isNamedAfter(target) {
			return false
		}
		env.Notef("Skipped %s, which is named after table %s. To import it anyway, name the file instead of "+
			"its directory.", f.path, buckets[at].Name)
		return true
	}), nil
}

// findCopiedFiles returns the files that have the same rows as a compressed file of the same name, as after
// gunzip --keep. Such a file repeats keys, but replaces no row with another.
func findCopiedFiles(ctx context.Context, paths []string, opts rows.Options) map[string]bool {
	sorted := slices.Sorted(slices.Values(paths))
	copies := map[string]bool{}
	for _, path := range paths {
		if _, found := slices.BinarySearch(sorted, path+".gz"); found && haveSameRows(ctx, path, path+".gz", opts) {
			copies[path] = true
		}
	}
	return copies
}

// haveSameRows returns false if a file cannot be read. The import will hit the same error and report it.
func haveSameRows(ctx context.Context, pathA, pathB string, opts rows.Options) bool {
	a, b := rows.OpenFiles([]string{pathA}, opts), rows.OpenFiles([]string{pathB}, opts)
	defer a.Close()
	defer b.Close()
	for ctx.Err() == nil {
		rowA, errA := a.Next()
		rowB, errB := b.Next()
		if errA != nil || errB != nil || !bytes.Equal(rowA.Value, rowB.Value) {
			return errors.Is(errA, io.EOF) && errors.Is(errB, io.EOF)
		}
	}
	return false
}

// pathsAndFingerprint also returns a hash of the files' names, sizes and modification times.
func pathsAndFingerprint(files []dataFile) (paths []string, fingerprint string) {
	hash := sha256.New()
	for _, f := range files {
		fmt.Fprintf(hash, "%q %d %d\n", f.info.Name(), f.info.Size(), f.info.ModTime().UnixNano())
		paths = append(paths, f.path)
	}
	return paths, hex.EncodeToString(hash.Sum(nil))
}

func isMetadataFile(name string) bool {
	return strings.HasPrefix(name, ".") || strings.HasPrefix(name, "manifest-") || name == "_started" ||
		strings.HasSuffix(name, importStateSuffix)
}

// listDataFiles returns the files in dir except hidden files, state files and an export's own metadata.
func listDataFiles(dir, statePath string) (files []dataFile, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	state, _ := os.Stat(statePath) // nil if there is no state file
	for _, e := range entries {
		name, path := e.Name(), filepath.Join(dir, e.Name())
		if isMetadataFile(name) {
			continue
		}
		switch info, err := os.Stat(path); {
		case err != nil:
			return nil, err
		case !info.Mode().IsRegular():
			return nil, fmt.Errorf(
				"%s is not a data file; specify the directory of one export (AWSDynamoDB/ID)", path)
		case info.Size() == 0 && strings.HasSuffix(name, ".gz"):
			return nil, fmt.Errorf("%s is empty, so it is not a valid gzip file; download it again", path)
		case !os.SameFile(info, state):
			files = append(files, dataFile{path, info})
		}
	}
	return files, nil
}
