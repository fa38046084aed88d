package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"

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
// (see Store.Meta), which must come from Store.SealRecords. After a crash, the directory holds either the old
// node or these records.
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
	if r, err := d.readIdentity(); err == nil && r.SealedKey != "" && kept.Records[sealedRecordsName] == nil {
		return fmt.Errorf("storage: %s is encrypted, but the records to keep are not sealed", d.path)
	}
	f, err := d.fs.Create(d.fs.PathJoin(d.path, keptRecordsFile), vfs.WriteCategoryUnspecified)
	if err == nil {
		err = errors.Join(json.NewEncoder(f).Encode(kept), f.Sync(), f.Close(), syncDir(d.fs, d.path))
	}
	if err != nil {
		return fmt.Errorf("storage: failed to prepare the wipe of %s: %w", d.path, err)
	}
	return nil
}

// readKeptRecords returns no records if their file is missing, or incomplete because the wipe never began.
func (d *directory) readKeptRecords() (kept keptRecords, _ error) {
	raw, err := readFile(d.fs, d.fs.PathJoin(d.path, keptRecordsFile), math.MaxInt32)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return kept, err
	}
	if json.Unmarshal(raw, &kept) != nil {
		return keptRecords{}, nil
	}
	return kept, nil
}

// adoptKeptRecords stores the records that WipeKeeping left, if any, and deletes their file.
func (s *Store) adoptKeptRecords() error {
	d := s.engine.dir
	if has, err := d.has(keptRecordsFile); !has {
		return err
	}
	kept, err := d.readKeptRecords()
	if err == nil {
		kept.Records, err = unsealRecords(kept.Records, s.engine.opts)
	}
	if err != nil {
		return err
	}
	// If the file names this node, the wipe never began.
	if kept.Wiped != s.Identity().NodeID && !s.Identity().HasCluster() {
		for name, value := range kept.Records {
			if err := s.SetMeta(name, value); err != nil {
				return err
			}
		}
	}
	return errors.Join(d.fs.Remove(d.fs.PathJoin(d.path, keptRecordsFile)), syncDir(d.fs, d.path))
}
