package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A conversion encrypts the files of an existing directory. It first seals a key in the identity file, then
// replaces one file at a time with an encrypted copy, and finally records in the identity file that it is complete.
// The headers show which files remain, so it resumes after a crash without any other record.

const (
	// convertingSuffix marks the unfinished copy of a file.
	convertingSuffix = ".encrypting"
	// conversionMarginBytes is the free space that a conversion needs besides that for headers and one copy.
	conversionMarginBytes = 1 << 20
	// filesPerReport is how many files a conversion examines between two reports, before it knows its total.
	filesPerReport = 64
)

// scratchDirs are the subdirectories in which package backup keeps files that no later process reads.
var scratchDirs = []string{"restore", "history", "undo"}

// ErrConversionUnfinished is returned by an Open with KeepEncryption if the key is right, but some files are not
// encrypted yet.
var ErrConversionUnfinished = errors.New("storage: the encryption of the data directory was interrupted, " +
	"and continues at the node's next start")

// applyDataKey encrypts the directory or changes its data key, as far as o asks for that. isCurrent is the result
// of unlock.
func (d *directory) applyDataKey(o Options, isCurrent bool) error {
	if o.KeepEncryption && d.key == nil && d.keptRecordsKey != nil {
		// The directory was encrypted before its wipe. A new database in plaintext would expose the kept records.
		o.KeepEncryption, o.DataKey = false, d.keptRecordsKey
	}
	isConverted := d.identity.Load().Converted
	switch {
	case o.KeepEncryption && d.key != nil && !isConverted:
		return ErrConversionUnfinished
	case o.KeepEncryption || o.DataKey == nil:
		return nil
	}
	// Every refusal precedes sealKey, so that a refused node still starts as it did before.
	c := &conversion{dir: d, report: o.OnConversionProgress}
	if !isConverted {
		if err := errors.Join(c.addFiles(databaseDir), c.addFiles(spoolDir), c.checkSpace()); err != nil {
			return fmt.Errorf("storage: cannot encrypt %s: %w", d.path, err)
		}
	}
	if !isCurrent {
		if o.BeforeKeyChange != nil {
			if err := o.BeforeKeyChange(d.identity.Load().Identity); err != nil {
				return err
			}
		}
		if err := d.checkSetAsideKey(o.DataKey); err != nil {
			return err
		}
	}
	if !isConverted {
		if err := d.removeScratchDirs(); err != nil {
			return fmt.Errorf("storage: cannot encrypt %s: %w", d.path, err)
		}
	}
	if !isCurrent {
		if err := d.sealKey(o); err != nil {
			return err
		}
	}
	_ = d.recordFingerprint(o.DataKey) // it only improves a message, and must not keep the node from starting
	if isConverted {
		return nil
	}
	if err := c.run(); err != nil {
		return fmt.Errorf("storage: the encryption of %s stopped, and continues at the next start: %w", d.path, err)
	}
	return d.updateIdentity(func(r *identityRecord) error { r.Converted = true; return nil })
}

func (d *directory) removeScratchDirs() error {
	for _, name := range scratchDirs {
		if err := d.fs.RemoveAll(d.fs.PathJoin(d.path, name)); err != nil {
			return err
		}
	}
	return nil
}

// conversion holds the remaining work of a conversion.
type conversion struct {
	dir    *directory
	report func(done, total int64) error // may be nil

	subdirs []conversionDir
	// doneBytes and totalBytes count content, including that of the files which earlier processes have encrypted.
	doneBytes, totalBytes int64
}

// conversionDir is one subdirectory, which may be on a disk of its own.
type conversionDir struct {
	path         string
	plainFiles   []string
	largestBytes int64
}

// addFiles finds the files in and below a subdirectory. It removes the unfinished copies of earlier processes.
func (c *conversion) addFiles(subdir string) error {
	fsys := c.dir.fs
	dir := conversionDir{path: fsys.PathJoin(c.dir.path, subdir)}
	names, err := fsys.List(dir.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	for i, name := range names {
		// On a slow disk, reading the headers of a large directory can outlast a supervisor's patience.
		if (i+1)%filesPerReport == 0 && c.report != nil {
			if err := c.report(0, 0); err != nil {
				return err
			}
		}
		path := fsys.PathJoin(dir.path, name)
		info, err := fsys.Stat(path)
		switch {
		case err != nil:
		case info.IsDir():
			err = c.addFiles(fsys.PathJoin(subdir, name))
		case strings.HasSuffix(name, convertingSuffix):
			err = fsys.Remove(path)
		case info.Size() > 0 && name != syncLogFile:
			err = c.addFile(&dir, path, info.Size())
		}
		if err != nil {
			return err
		}
	}
	c.subdirs = append(c.subdirs, dir)
	return nil
}

func (c *conversion) addFile(dir *conversionDir, path string, size int64) error {
	file, err := c.dir.fs.Open(path) // an unreadable file is a reason to refuse
	if err != nil {
		return err
	}
	state := headerMissing
	if c.dir.key != nil {
		_, state, err = c.dir.key.readHeader(file)
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	switch state {
	case headerDamaged: // a second encryption would hide the damage behind a valid header
		return damagedHeaderError(path)
	case headerValid:
		size -= fileHeaderBytes
		c.doneBytes += size
	case headerMissing:
		dir.plainFiles, dir.largestBytes = append(dir.plainFiles, path), max(dir.largestBytes, size)
	}
	c.totalBytes += size
	return nil
}

// checkSpace returns an error unless each subdirectory has room for its conversion. It deletes the ballast
// before it gives up.
func (c *conversion) checkSpace() error {
	for _, dir := range c.subdirs {
		if len(dir.plainFiles) == 0 {
			continue
		}
		need := uint64(dir.largestBytes) + uint64(len(dir.plainFiles))*fileHeaderBytes + conversionMarginBytes
		usage, err := c.dir.fs.GetDiskUsage(dir.path)
		// Only a second measurement shows the gain, because the ballast may be incomplete or on another disk.
		if err == nil && usage.AvailBytes < need && c.dir.space.releaseBallast() {
			usage, err = c.dir.fs.GetDiskUsage(dir.path)
		}
		switch {
		case errors.Is(err, vfs.ErrUnsupported):
		case err != nil:
			return fmt.Errorf("failed to measure the free space of %s: %w", dir.path, err)
		case usage.AvailBytes < need:
			return fmt.Errorf("%s has %d bytes free, but needs %d; free some space", dir.path, usage.AvailBytes, need)
		}
	}
	return nil
}

func (c *conversion) run() error {
	fsys := c.dir.fs
	buffer := make([]byte, writeBufferBytes)
	for _, dir := range c.subdirs {
		for _, path := range dir.plainFiles {
			if err := c.encryptFile(path, buffer); err != nil {
				return errors.Join(err, fsys.RemoveAll(path+convertingSuffix))
			}
		}
		// Without this, a power loss could bring back plaintext after the identity file says that none is left.
		if err := syncDir(fsys, dir.path); err != nil {
			return err
		}
	}
	return syncDir(fsys, c.dir.path)
}

// encryptFile atomically replaces a file with its encrypted copy.
func (c *conversion) encryptFile(path string, buffer []byte) error {
	plain, err := c.dir.fs.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	out, err := encryptedFS{c.dir.essentialFS(), c.dir.key}.Create(path+convertingSuffix, vfs.WriteCategoryUnspecified)
	if err != nil {
		return errors.Join(err, plain.Close())
	}
	if _, err = io.CopyBuffer(out, progressReader{plain, c}, buffer); err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close(), plain.Close()); err != nil {
		return err
	}
	return c.dir.essentialFS().Rename(path+convertingSuffix, path)
}

// progressReader reports each read, and fails if the report asks the conversion to stop.
type progressReader struct {
	io.Reader
	c *conversion
}

func (r progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.c.doneBytes += int64(n); n > 0 && r.c.report != nil {
		if err := r.c.report(r.c.doneBytes, r.c.totalBytes); err != nil {
			return 0, err
		}
	}
	return n, err
}
