package backupcmd

import (
	"context"
	"errors"
	"log/slog"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/export"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// SnapshotFlags holds the flags with which starling export reads an archive instead of a cluster.
type SnapshotFlags struct {
	// At is the text of --at, or "" if the cluster is to be read.
	At      string
	TempDir string
	// Request holds --cluster, --allow-partial and, after Validate, the time.
	Request client.RestoreRequest

	location  string
	archive   archiveFlags
	dependent *pflag.FlagSet // the flags that require --at
}

// Register adds the flags to cmd.
func (f *SnapshotFlags) Register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.At, "at", "", "export from the archive as of this time: 2026-05-04T12:03:06Z, 5m or latest")
	group := new(cobra.Command)
	f.archive.register(group)
	f.dependent = group.Flags()
	f.dependent.StringVar(&f.location, "archive", "", "location of the archive: a directory or s3://BUCKET/PREFIX")
	f.dependent.StringVar(&f.Request.Cluster, "cluster", "", "ID of the cluster, if the archive holds several")
	f.dependent.BoolVar(&f.Request.AllowPartial, "allow-partial", false, "export even if the archive is incomplete or inexact")
	f.dependent.StringVar(&f.TempDir, "temp-dir", "", "where --at sorts the items (default: beside --file, or $TMPDIR)")
	cmd.Flags().AddFlagSet(f.dependent)
}

// Validate parses --at, and checks the flags that depend on it.
func (f *SnapshotFlags) Validate(env *cmdenv.Env, cmd *cobra.Command) (err error) {
	if !cmd.Flags().Changed("at") {
		f.dependent.VisitAll(func(flag *pflag.Flag) {
			if flag.Changed {
				err = cmdenv.Usagef("--%s requires --at: specify a time or %s", flag.Name, restoreAtLatest)
			}
		})
		return err
	}
	if f.At != restoreAtLatest {
		if f.Request.At, err = cmdflag.ParseAt(env, f.At); err != nil {
			return err
		}
	}
	if f.location == "" {
		return cmdenv.Usagef("--at reads the backup archive directly, so it requires --archive LOCATION and --key FILE; " +
			"starling backup status shows the location")
	}
	return nil
}

// WithSource passes the archived bucket that req describes to fn. It prints the warnings that a restore
// would: those of the plan before fn, and those that reading has revealed after it.
func (f *SnapshotFlags) WithSource(
	ctx context.Context, env *cmdenv.Env, req client.RestoreRequest, fn func(*export.Source) error,
) error {
	st, key, err := f.archive.open(f.location)
	if err != nil {
		return err
	}
	defer st.CloseIdle()
	if _, err := maintenance.Open(ctx, maintenance.Options{Store: st, Key: key}); err != nil { // checks the key
		return err
	}
	source, err := export.Open(ctx, restore.NewReader(st, key, slog.New(slog.NewTextHandler(env.Err, nil))), req)
	if err != nil {
		return withSnapshotExitCode(err)
	}
	planned := *source.Plan
	restoration := &client.Restoration{At: planned.At.Next().Time(), Cluster: planned.Cluster}
	env.Notef("Exporting %s.", describeRestoreSource(req, restoration))
	warnAboutSnapshot(env, req.Bucket, planned.Warnings, planned.MissingParts)
	if planned.NextExactTime != 0 {
		env.Notef("Warning: the archive has no exact state for this time, so an item that changed several times "+
			"may have an older value. The next exact time is %s.", render.FormatTimeSeconds(planned.NextExactTime.Next().Time()))
	}
	err = fn(source)
	warnAboutSnapshot(env, req.Bucket,
		source.Plan.Warnings[len(planned.Warnings):], source.Plan.MissingParts[len(planned.MissingParts):])
	return withSnapshotExitCode(err)
}

func withSnapshotExitCode(err error) error {
	if errors.Is(err, metadata.ErrUnknownBucket) || errors.Is(err, export.ErrInexact) {
		return cmdenv.WithExitCode(err, cmdenv.ExitNotFound)
	}
	return err
}

func warnAboutSnapshot(env *cmdenv.Env, bucket string, warnings, missing []string) {
	for _, text := range warnings {
		env.Notef("Warning, as for a restore: %s.", humanize.Printable([]byte(text)))
	}
	warnAboutMissingParts(env, humanize.Printable([]byte(bucket)), missing)
}
