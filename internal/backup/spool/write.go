package spool

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/backup/archive"
)

// writer writes the files of one segment. All but the last have SegmentContinues set, so that Open
// can detect and delete a segment that a crash left incomplete.
type writer struct {
	spool          *Spool
	segment        archive.Segment
	nextFileNumber uint64 // number of the next file
	// remainingBytes is the space left before the spool reaches MaxPendingBytes.
	remainingBytes int64
	files          []File // the completed files of the segment's current part

	file              vfs.File   // the file being written, or nil
	tempPath          string     // path of file until it is complete
	checksums         *Checksums // covers the blocks in file
	uncompressedBytes int64      // uncompressed size of the items in file
}

// add appends an item to the segment. It starts a new file if the current one is full.
func (w *writer) add(i archive.Item) error {
	if w.uncompressedBytes >= w.spool.MaxFileBytes {
		if err := w.finishFile(true); err != nil {
			return err
		}
		if w.remainingBytes <= 0 {
			return &FullError{w.spool.MaxPendingBytes - w.remainingBytes, w.spool.MaxPendingBytes}
		}
	}
	if err := w.openFile(); err != nil {
		return err
	}
	w.uncompressedBytes += int64(len(i.Key) + len(i.State))
	err := w.spool.blockWriter.Add(i)
	w.spool.bufferedBytes.Store(int64(w.spool.blockWriter.BufferedBytes()))
	return err
}

// openFile creates the segment's next file under a temporary name, unless a file is already open.
func (w *writer) openFile() (err error) {
	if w.file != nil {
		return nil
	}
	w.tempPath = w.spool.FS.PathJoin(w.spool.Dir, fmt.Sprintf("%010d%s", w.nextFileNumber, tempSuffix))
	if w.file, err = w.spool.FS.Create(w.tempPath, vfs.WriteCategoryUnspecified); err != nil {
		w.file = nil
		return err
	}
	w.uncompressedBytes = 0
	w.checksums = new(Checksums)
	// The checksums come first, because a vfs.File may modify the bytes that it writes.
	return w.spool.blockWriter.Begin(io.MultiWriter(w.checksums, w.file))
}

// finishFile completes and syncs the current file. more is set if the segment continues in another
// file.
func (w *writer) finishFile(more bool) error {
	if err := w.openFile(); err != nil { // an empty segment also gets a file
		return err
	}
	err := w.spool.blockWriter.End()
	w.spool.bufferedBytes.Store(0)
	f := File{
		Segment: w.segment, BlockSizes: w.spool.blockWriter.BlockSizes,
		SegmentContinues: more, number: w.nextFileNumber, checksums: w.checksums,
	}
	f.BlockCounts, f.blockContents = w.spool.blockWriter.BlockCounts, w.spool.blockWriter.BlockContents
	for _, n := range f.BlockSizes {
		f.Bytes += int64(n)
	}
	if err == nil {
		_, err = w.file.Write(appendFooter(nil, &f))
	}
	if err == nil {
		err = w.file.Sync()
	}
	err = errors.Join(err, w.file.Close())
	w.file = nil
	if err != nil {
		return err
	}
	if err := errors.Join(w.spool.FS.Rename(w.tempPath, w.spool.path(f)), w.spool.syncDir(w.spool.Dir)); err != nil {
		return err
	}
	w.files, w.nextFileNumber = append(w.files, f), w.nextFileNumber+1
	w.remainingBytes -= f.Bytes
	return nil
}

// endPart makes the items so far available for upload, and starts the segment's next part. Like the last
// file of a segment, a part may exceed the spool's limit, because a single item can.
func (w *writer) endPart() error {
	if err := w.finishFile(true); err != nil {
		return err
	}
	w.spool.publish(w)
	w.files = nil
	w.uncompressedBytes = 0
	w.remainingBytes = w.spool.MaxPendingBytes
	return nil
}

// abort deletes all files written for the segment's current part.
func (w *writer) abort() (err error) {
	w.spool.bufferedBytes.Store(0)
	if w.file != nil {
		err = w.file.Close()
	}
	if w.tempPath != "" {
		err = errors.Join(err, ignoreMissing(w.spool.FS.Remove(w.tempPath)))
	}
	// Delete the last file first. After a crash, the newest remaining file then has
	// SegmentContinues set, so Open recognizes the segment as incomplete.
	for i := len(w.files) - 1; i >= 0; i-- {
		err = errors.Join(err, w.spool.FS.Remove(w.spool.path(w.files[i])))
	}
	return err
}
