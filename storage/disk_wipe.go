package storage

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/uuid"
)

// wipeMarkerFile marks a wipe in progress. Wipe renames the identity file to this name before it
// deletes any data. No release opens a database without an identity file, so an interrupted wipe
// leaves nothing that could be mistaken for a node's data.
const wipeMarkerFile = identityFile + ".left"

// Wipe deletes the identity, the database and the spool in a closed data directory, so that a new node can use
// it. Wipe fails without deleting anything if the directory does not belong to node. If the process
// exits midway, the next Open finishes the wipe. Unrelated files are kept.
func Wipe(fsys vfs.FS, path string, node NodeID) error {
	d, err := lockDirectory(fsys, path)
	if err != nil {
		return err
	}
	return errors.Join(d.wipe(node), d.lock.Close())
}

func (d *directory) wipe(node NodeID) error {
	r, err := d.readIdentity()
	if err != nil {
		return err
	}
	if r.NodeID != node {
		return fmt.Errorf("storage: %s belongs to node %v, expected node %v; nothing was deleted",
			d.path, uuid.UUID(r.NodeID), uuid.UUID(node))
	}
	if err := errors.Join(d.fs.Rename(d.identityPath(), d.wipeMarkerPath()), syncDir(d.fs, d.path)); err != nil {
		return fmt.Errorf("storage: failed to wipe %s: %w", d.path, err)
	}
	return d.finishWipe()
}

func (d *directory) wipeMarkerPath() string { return d.fs.PathJoin(d.path, wipeMarkerFile) }

// finishWipe completes a wipe in progress, if any. It deletes the marker last, so that the marker
// exists as long as any data may remain.
func (d *directory) finishWipe() error {
	switch _, err := d.fs.Stat(d.wipeMarkerPath()); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("storage: failed to stat %s: %w", d.wipeMarkerPath(), err)
	}
	if _, err := d.fs.Stat(d.identityPath()); !errors.Is(err, fs.ErrNotExist) {
		// A crash during the rename can leave both names. Nothing has been deleted yet, so cancel
		// the wipe and let the caller decide again.
		if err == nil {
			err = d.fs.Remove(d.wipeMarkerPath())
		}
		return err
	}
	if err := d.finishSetAside(); err != nil {
		return fmt.Errorf("storage: failed to set the data in %s aside: %w", d.path, err)
	}
	err := errors.Join(d.fs.RemoveAll(d.fs.PathJoin(d.path, databaseDir)),
		d.fs.RemoveAll(d.fs.PathJoin(d.path, spoolDir)),
		d.fs.RemoveAll(d.fs.PathJoin(d.path, ballastFile)),
		d.fs.RemoveAll(d.fs.PathJoin(d.path, probeFile)),
		d.fs.RemoveAll(d.fs.PathJoin(d.path, fingerprintFile)),
		d.fs.RemoveAll(d.fs.PathJoin(d.path, failureMarkerFile)))
	if err == nil {
		err = syncDir(d.fs, d.path)
	}
	if err == nil {
		err = errors.Join(d.fs.Remove(d.wipeMarkerPath()), syncDir(d.fs, d.path))
	}
	if err != nil {
		return fmt.Errorf("storage: failed to wipe %s: %w", d.path, err)
	}
	return nil
}
