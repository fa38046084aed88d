package storage

import (
	"bytes"
	"context"
	"errors"
)

// Releases 0.1 to 0.3 may have used the directory. They do not maintain the purge queue, the backup journal
// or the counts of indexes, and their crashes can leave wrong Merkle leaves. The store detects that one
// of them has run as it does for summaries: it records the number of Pebble's OPTIONS file, which changes
// whenever the database is opened.
//
// A start that fails between opening Pebble and recording the number looks the same. It only causes needless
// scans, such as a rebuild of the purge queue.

// optionsNumberSize is the length of the prefix of a summary marker that holds the file number.
const optionsNumberSize = 8

// recordRun runs early in Open. Unless this release also made the previous run, it durably requests
// the scans that bring the directory up to date.
func (e *engine) recordRun() error {
	lastRun, err := e.readOptionalMeta(lastRunKey)
	if err != nil {
		return err
	}
	clean, err := e.readOptionalMeta(cleanShutdownKey)
	if err != nil {
		return err
	}
	e.wasClosed, e.hasRunBefore = clean != nil, lastRun != nil
	journalStart, err := e.readOptionalMeta(journalStartKey)
	if err != nil {
		return err
	}
	return e.commitMeta(context.Background(), true, func(b *batch) error {
		err := b.setMeta(lastRunKey, e.summaries.currentMarker[:optionsNumberSize])
		if clean != nil {
			err = errors.Join(err, b.Delete(cleanShutdownKey, nil))
		}
		if bytes.Equal(lastRun, e.summaries.previousMarker[:optionsNumberSize]) {
			return err
		}
		if journalStart != nil {
			err = errors.Join(err, b.discardJournal())
		}
		if !bytes.Equal(clean, []byte{LeafBits}) {
			err = errors.Join(err, b.setMeta(recountKey, []byte{}))
		}
		return errors.Join(err, e.stagePurgeMigration(b), discardIndexCounts(e, b, []byte{indexCountPrefix}))
	})
}

// readOptionalMeta is like readMeta, but treats a corrupt record as missing.
func (e *engine) readOptionalMeta(key []byte) ([]byte, error) {
	body, err := e.readMeta(key)
	if errors.As(err, new(*CorruptRecordError)) {
		return nil, nil
	}
	return body, err
}
