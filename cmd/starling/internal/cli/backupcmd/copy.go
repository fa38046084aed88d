package backupcmd

import (
	"context"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func backupCopyCommand(env *cmdenv.Env) *cobra.Command {
	var f archiveFlags
	var destination s3Flags
	cmd := &cobra.Command{
		Use:   "copy FROM TO",
		Short: "Copy an archive to another location",
		Long: `Copy the archive at FROM to the location TO. The copy is incremental: only missing objects are
copied, and nothing is deleted. If TO is empty, it becomes an archive with the same encryption key.

An incomplete copy is usable: you can restore to any time that it already covers. If you interrupt
the command, run it again to resume. Every object is verified as it is copied. The exit code is 9 if
damaged or unreadable objects were skipped.

FROM and TO can each be a directory, file:///DIRECTORY or s3://BUCKET/PREFIX. For an object store
other than Amazon S3, append ?endpoint=https://HOST:PORT.`,
		Example: `  starling backup copy s3://backup/prod /mnt/backup --key archive.key
  starling backup copy s3://backup/prod s3://second/prod --key archive.key --to-credentials second.txt`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			objectStore, err := store.Open(args[1], destination.options())
			if err != nil {
				return cmdenv.Usagef("%w", err)
			}
			return withArchive(cmd.Context(), env, &f, args[0], func(from *maintenance.Archive) error {
				to, err := from.OpenCopyDestination(cmd.Context(), objectStore)
				if err != nil {
					return err
				}
				return copyArchive(cmd.Context(), env, from, to)
			})
		},
	}
	f.register(cmd)
	destination.registerDestination(cmd)
	return cmd
}

type jsonCopyResult struct {
	ClusterID string `json:"cluster_id"`
	Objects   int    `json:"objects"`
	Bytes     int64  `json:"bytes"`
	// LatestRestorable is the latest time to which the copy can be restored.
	LatestRestorable string `json:"restorable_to,omitempty"`
	// ErrorsByObject maps the name of each skipped object to its error.
	ErrorsByObject map[string]string `json:"not_copied"`
}

func copyArchive(ctx context.Context, env *cmdenv.Env, from, to *maintenance.Archive) error {
	out := []jsonCopyResult{}
	numSkipped := 0
	t := render.NewTable("CLUSTER ID", "COPIED OBJECTS", "SIZE", "COPY RESTORABLE TO").AlignRight(1, 2)
	err := forEachCluster(ctx, from, func(cluster string) error {
		c, err := from.Copy(ctx, to, cluster)
		if err != nil {
			return err
		}
		j := jsonCopyResult{
			ClusterID: c.Cluster, Objects: c.NumObjects, Bytes: c.Bytes, ErrorsByObject: make(map[string]string),
		}
		if c.LatestRestorable > 0 {
			j.LatestRestorable = render.FormatTimeSeconds(c.LatestRestorable.Next().Time())
		}
		for _, name := range slices.Sorted(maps.Keys(c.Skipped)) {
			j.ErrorsByObject[name] = c.Skipped[name].Error()
			env.Notef("Not copied: %v", c.Skipped[name])
			numSkipped++
		}
		out = append(out, j)
		t.Add(j.ClusterID, j.Objects, humanize.Bytes(uint64(j.Bytes)), j.LatestRestorable)
		return nil
	})
	if err != nil {
		return err
	}
	if env.Output == cmdenv.JSON {
		err = env.WriteJSON(out)
	} else {
		t.Write(env.Stdout, nil)
	}
	if err == nil && numSkipped > 0 {
		err = &cmdenv.SilentError{Code: cmdenv.ExitCheckFailed}
	}
	return err
}
