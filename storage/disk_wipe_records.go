package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// keptRecordsFile holds metadata records between a wipe and the next Open.
const keptRecordsFile = "REJOIN"

// keptRecords is the content of keptRecordsFile.
type keptRecords struct {
	Wiped   NodeID            `json:"wiped"`
	Records map[string][]byte `json:"records"`
}

// WipeKeeping is like Wipe, but the next node in the directory starts with the given metadata records
// (see Store.Meta). After a crash, the directory holds either the old node or these records.
func WipeKeeping(fsys vfs.FS, path string, node NodeID, records map[string][]byte) error {
	d, err := lockDirectory(fsys, path)
	if err != nil {
		return err
	}
	if err = d.saveKeptRecords(keptRecords{node, records}); err == nil {
		err = d.wipe(node)
	}
	return errors.Join(err, d.lock.Close())
}

func (d *directory) saveKeptRecords(kept keptRecords) error {
	f, err := d.fs.Create(d.fs.PathJoin(d.path, keptRecordsFile), vfs.WriteCategoryUnspecified)
	if err == nil {
		err = errors.Join(json.NewEncoder(f).Encode(kept), f.Sync(), f.Close(), syncDir(d.fs, d.path))
	}
	if err != nil {
		return fmt.Errorf("storage: failed to prepare the wipe of %s: %w", d.path, err)
	}
	return nil
}

// adoptKeptRecords stores the records that WipeKeeping left, if any, and deletes their file.
func (s *Store) adoptKeptRecords() error {
	d := s.engine.dir
	path := d.fs.PathJoin(d.path, keptRecordsFile)
	f, err := d.fs.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	raw, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	// If the file is incomplete or names this node, the wipe never began.
	var kept keptRecords
	if json.Unmarshal(raw, &kept) == nil && kept.Wiped != s.Identity().NodeID && !s.Identity().HasCluster() {
		for name, value := range kept.Records {
			if err := s.SetMeta(name, value); err != nil {
				return err
			}
		}
	}
	return errors.Join(d.fs.Remove(path), syncDir(d.fs, d.path))
}
