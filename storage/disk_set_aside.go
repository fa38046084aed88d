package storage

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// SetAsideDir is the subdirectory of a data directory that holds the data of a damaged predecessor. It is a
// data directory itself, and only an operator deletes it.
const SetAsideDir = "set-aside"

// spoolDir is the subdirectory in which package backup keeps the changes that await upload.
const spoolDir = "spool"

// SetAside is like WipeKeeping, but moves the identity, the database and the spool to SetAsideDir, which must
// not hold a database yet.
func SetAside(fsys vfs.FS, path string, node NodeID, records map[string][]byte) error {
	d, err := lockDirectory(fsys, path)
	if err != nil {
		return err
	}
	if err = d.prepareSetAside(); err == nil {
		err = d.saveKeptRecords(keptRecords{node, records})
	}
	if err == nil {
		err = d.wipe(node)
	}
	return errors.Join(err, d.lock.Close())
}

func (d *directory) aside() *directory {
	return &directory{fs: d.fs, path: d.fs.PathJoin(d.path, SetAsideDir)}
}

func (d *directory) has(name string) (bool, error) {
	_, err := d.fs.Stat(d.fs.PathJoin(d.path, name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// prepareSetAside copies the identity, which makes finishWipe move the database instead of deleting it.
func (d *directory) prepareSetAside() error {
	aside := d.aside()
	if occupied, err := aside.has(databaseDir); occupied || err != nil {
		return errors.Join(fmt.Errorf("storage: %s may already hold a database", aside.path), err)
	}
	identity, err := d.readIdentity()
	if err != nil {
		return err
	}
	if err := errors.Join(d.fs.MkdirAll(aside.path, 0o750), syncDir(d.fs, d.path)); err != nil {
		return err
	}
	return aside.writeIdentity(identity)
}

// finishSetAside moves the data if prepareSetAside has asked for that.
func (d *directory) finishSetAside() error {
	prepared, errPrepared := d.aside().has(identityFile)
	finished, errFinished := d.aside().has(databaseDir)
	if err := errors.Join(errPrepared, errFinished); err != nil || !prepared || finished {
		return err
	}
	if err := d.moveAside(spoolDir); err != nil {
		return err
	}
	return d.moveAside(databaseDir)
}

// moveAside durably moves a subdirectory, unless it is missing or has been moved.
func (d *directory) moveAside(name string) error {
	aside := d.aside()
	moved, errMoved := aside.has(name)
	present, errPresent := d.has(name)
	if err := errors.Join(errMoved, errPresent); err != nil || moved || !present {
		return err
	}
	if err := d.fs.Rename(d.fs.PathJoin(d.path, name), d.fs.PathJoin(aside.path, name)); err != nil {
		return err
	}
	return errors.Join(syncDir(d.fs, aside.path), syncDir(d.fs, d.path))
}

// HasSetAside reports whether SetAsideDir holds a database. It returns false during a disk stall, to avoid blocking.
func (s *Store) HasSetAside() bool {
	if s.Stalls().Duration() > 0 {
		return false
	}
	has, _ := s.engine.dir.aside().has(databaseDir) // SetAside checks again
	return has
}
