package bulkcmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/storage/extsort"
)

const (
	// keyBufferBytes limits the entries that a duplicateFinder keeps in memory before it writes them to disk.
	keyBufferBytes = 4 << 20
	// keyHashBytes is the length of the prefix of SHA-256 that stands for a key. Among a trillion keys, two
	// have the same prefix with a probability of less than 1e-14.
	keyHashBytes = 16
	// maxListedDuplicates is the maximum number of duplicates that are reported individually.
	maxListedDuplicates = 10
)

// duplicateFinder finds the rows that share a key, by sorting hashes of the keys. Its memory is bounded,
// because it sorts a large input in a temporary directory.
type duplicateFinder struct {
	// parentDirs are the candidates for the parent of tempDir. The first one that is writable is used.
	parentDirs []string
	// pending holds the entries until sorter is created, so that a small input needs no writable directory.
	// An entry consists of the hash of a row's key, the row's number as a varint, and its position.
	pending      [][]byte
	pendingBytes int
	sorter       *extsort.Sorter
	tempDir      string
}

// duplicateRows describes the rows that have the key of an earlier row.
type duplicateRows struct {
	count int
	// first holds up to maxListedDuplicates of the rows, in input order.
	first []duplicateRow
}

type duplicateRow struct {
	rowNumber                 int
	position, earlierPosition string
}

// add records the key of a row. The rows must be added in input order.
func (f *duplicateFinder) add(key client.Key, rowNumber int, position string) error {
	// The length keeps the key ("ab", "c") apart from ("a", "bc").
	text := binary.AppendUvarint(make([]byte, 0, 128), uint64(len(key.Partition)))
	hash := sha256.Sum256(append(append(text, key.Partition...), key.Sort...))
	entry := make([]byte, 0, keyHashBytes+binary.MaxVarintLen64+len(position))
	entry = append(binary.AppendUvarint(append(entry, hash[:keyHashBytes]...), uint64(rowNumber)), position...)
	if f.sorter != nil {
		return explainSortError(f.sorter.Add(entry[:keyHashBytes], entry[keyHashBytes:]))
	}
	f.pending, f.pendingBytes = append(f.pending, entry), f.pendingBytes+cap(entry)
	if f.pendingBytes < keyBufferBytes {
		return nil
	}
	return explainSortError(f.moveToDisk())
}

func (f *duplicateFinder) moveToDisk() error {
	var firstErr error
	for _, parent := range f.parentDirs {
		dir, err := os.MkdirTemp(parent, ".starling-import-") // an import of a directory ignores hidden files
		if err == nil {
			f.tempDir = dir
			// The sorter recreates its directory with a public mode, so it gets a subdirectory of the private one.
			return f.startSorter(vfs.Default, filepath.Join(dir, "keys"))
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return firstErr
}

// startSorter moves the pending entries to a new sorter.
func (f *duplicateFinder) startSorter(fs vfs.FS, dir string) (err error) {
	if f.sorter, err = extsort.NewSorterSize(fs, dir, keyBufferBytes); err != nil {
		return err
	}
	for _, entry := range f.pending {
		if err := f.sorter.Add(entry[:keyHashBytes], entry[keyHashBytes:]); err != nil {
			return err
		}
	}
	f.pending = nil
	return nil
}

// find returns the duplicates. It must be called once, after the last call of add.
func (f *duplicateFinder) find(ctx context.Context) (found duplicateRows, _ error) {
	if f.sorter == nil {
		if err := f.startSorter(vfs.NewMem(), "keys"); err != nil {
			return found, err
		}
	}
	var earlier []byte // the position of the current key's previous row, or empty
	err := f.sorter.ForEachSorted(ctx, func(value []byte) error {
		rowNumber, size := binary.Uvarint(value)
		position := value[size:]
		if len(earlier) > 0 {
			found.add(duplicateRow{int(rowNumber), string(position), string(earlier)})
		}
		earlier = append(earlier[:0], position...)
		return nil
	}, func([]byte) error {
		earlier = earlier[:0]
		return nil
	})
	if err != nil {
		return duplicateRows{}, cmp.Or(ctx.Err(), explainSortError(err))
	}
	return found, nil
}

func (d *duplicateRows) add(r duplicateRow) {
	d.count++
	at, _ := slices.BinarySearchFunc(d.first, r, func(a, b duplicateRow) int { return cmp.Compare(a.rowNumber, b.rowNumber) })
	d.first = slices.Insert(d.first, at, r)
	d.first = d.first[:min(len(d.first), maxListedDuplicates)]
}

// close deletes the temporary files. A failure leaves only garbage behind.
func (f *duplicateFinder) close() {
	if f.sorter != nil {
		_ = f.sorter.Close()
	}
	if f.tempDir != "" {
		_ = os.RemoveAll(f.tempDir)
	}
}

func explainSortError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("import: failed to check whether rows share a key: %w; set TMPDIR to a writable directory "+
		"with free space, or skip the check with --allow-duplicate-keys", err)
}
