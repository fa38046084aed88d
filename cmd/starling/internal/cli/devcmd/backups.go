package devcmd

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/backupcmd"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/store"
)

const (
	// archiveOff is the value of --archive that disables backups.
	archiveOff = "off"
	// lastArchiveFile is the file in the data directory that holds the previous run's archive location.
	lastArchiveFile = "last-archive"
)

// openDevArchive creates or opens the backup archive of "starling dev". If that fails and --archive
// was not given, it prints a warning and returns a zero ArchiveSetup, so that the cluster starts
// without backups.
func openDevArchive(ctx context.Context, env *cmdenv.Env, f devFlags) (backupcmd.ArchiveSetup, error) {
	archive, err := initDevArchive(ctx, f)
	if err != nil && f.archive == "" && ctx.Err() == nil {
		env.Notef("Failed to open the backup archive, so backups and starling watch are unavailable: %v", err)
		return backupcmd.ArchiveSetup{}, nil
	}
	return archive, err
}

// initDevArchive creates the cluster's backup archive, or opens the archive of an earlier run.
func initDevArchive(ctx context.Context, f devFlags) (backupcmd.ArchiveSetup, error) {
	if f.archive == archiveOff {
		return backupcmd.ArchiveSetup{}, nil
	}
	dir := cmp.Or(f.archive, filepath.Join(f.dir, "backups"))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return backupcmd.ArchiveSetup{}, err
	}
	return backupcmd.InitArchive(ctx, filepath.Join(dir, "objects"), filepath.Join(dir, "key"), store.Options{}, 0o750)
}

// configureBackups enables backups to archive, or disables backups if archive.Archive is empty.
//
// If the previous "starling dev" used a different archive, the new one lacks the earlier changes,
// so backups start over with a full backup. If it used the same archive and --archive is not given,
// configureBackups does nothing, so that an earlier "starling backup disable" stays in effect.
func (d *devCluster) configureBackups(ctx context.Context, f devFlags, archive backupcmd.ArchiveSetup) error {
	file := filepath.Join(f.dir, lastArchiveFile)
	previous, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	moved := err == nil && string(previous) != archive.Location
	if f.archive == "" && err == nil && !moved && !archive.CreatedArchive {
		return nil
	}
	if f.archive == "" && moved && len(previous) > 0 && archive.Location != "" {
		d.env.Notef("Backups start over in %s. The previous run used %s; to use that again, pass it as --archive.",
			filepath.Dir(archive.Location), filepath.Dir(string(previous)))
	}
	c, err := client.Open(ctx, []string{d.nodes[0].Addrs().Client})
	if err != nil {
		return err
	}
	defer c.Close()
	if moved || archive.CreatedArchive {
		if err := c.SetArchiving(ctx, false); err != nil {
			return err
		}
	}
	if err := c.SetArchiving(ctx, archive.Location != ""); err != nil {
		return err
	}
	return cmdenv.WriteFile(file, []byte(archive.Location), 0o600)
}
