package node

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Check is a dry run of the local part of Start: it opens the data directory and ports, closes them
// again, and returns the error with which Start would fail. A missing or empty directory is left
// untouched. Any other directory is opened normally, so Check must run as the node's user.
func Check(ctx context.Context, o Options) error {
	o.ensureDefaults()
	entries, err := os.ReadDir(o.Config.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) == 0 {
		o.FS = vfs.NewMem()
	}
	undo := &cleanupStack{}
	n, err := newNode(o, undo)
	if err == nil {
		n.dryRun = true
		_, err = n.openLocalComponents(ctx, undo)
	}
	return errors.Join(err, undo.run())
}
