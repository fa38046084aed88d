package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Check is a dry run of the local part of Start: it opens the data directory and ports, closes them
// again, and returns the error with which Start would fail. A missing or empty directory stays
// that way. Any other directory is opened normally, so Check must run as the node's user.
func Check(ctx context.Context, o Options) error {
	o.ensureDefaults()
	entries, err := os.ReadDir(o.Config.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) == 0 {
		if err := checkCanCreateFiles(o.Config.Dir); err != nil {
			return err
		}
		o.FS = vfs.NewMem()
	}
	undo := &cleanupStack{}
	n, err := newNode(ctx, o, undo)
	if err == nil {
		n.dryRun = true
		_, err = n.openLocalComponents(ctx, undo)
	}
	return errors.Join(err, undo.run())
}

// checkCanCreateFiles creates and removes an entry in dir or, if that is missing, in its nearest ancestor.
// Permission bits alone would not reveal a read-only or full file system.
func checkCanCreateFiles(dir string) error {
	for {
		if _, err := os.Lstat(dir); err == nil || dir == filepath.Dir(dir) {
			break
		}
		dir = filepath.Dir(dir)
	}
	trial, err := os.MkdirTemp(dir, ".starling-check-")
	if err != nil {
		return fmt.Errorf("cannot create the data directory's files in %s: %w", dir, err)
	}
	return os.Remove(trial)
}
