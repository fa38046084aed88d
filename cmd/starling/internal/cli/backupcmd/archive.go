package backupcmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/encoding/timespan"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// locationHelp is the help text for the LOCATION argument, the address of a backup archive.
const locationHelp = `LOCATION is a directory, file:///DIRECTORY or s3://BUCKET/PREFIX. For an object store other than
Amazon S3, append ?endpoint=https://HOST:PORT.`

// archiveFlags holds the flags of commands that access an archive directly, without a cluster.
type archiveFlags struct {
	// keyFile is the path of the file that holds the archive's encryption key.
	keyFile string
	s3      s3Flags
}

func (f *archiveFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.keyFile, "key", "", "file that contains the encryption key of the archive")
	f.s3.register(cmd)
}

// open reads the key and prepares the store, without contacting it.
func (f *archiveFlags) open(address string) (_ *store.Store, key archive.Key, _ error) {
	if f.keyFile == "" {
		return nil, key, cmdenv.Usagef("--key is required: specify the file that contains the encryption key of the archive")
	}
	text, err := os.ReadFile(f.keyFile)
	if err != nil {
		return nil, key, cmdenv.Usagef("--key: %w", err)
	}
	key, err = archive.ParseKey(text)
	if err != nil {
		return nil, key, cmdenv.Usagef("--key %s: %w", f.keyFile, err)
	}
	objectStore, err := store.Open(address, f.s3.options())
	if err != nil {
		return nil, key, cmdenv.Usagef("%w", err)
	}
	return objectStore, key, nil
}

// withArchive opens the backup archive at address and passes it to fn. The archive's long-running
// operations display progress bars.
func withArchive(
	ctx context.Context, env *cmdenv.Env, f *archiveFlags, address string, fn func(*maintenance.Archive) error,
) error {
	objectStore, key, err := f.open(address)
	if err != nil {
		return err
	}
	var bar *cmdenv.Progress
	defer func() {
		if bar != nil {
			bar.Finish()
		}
	}()
	archive, err := maintenance.Open(ctx, maintenance.Options{
		Store: objectStore, Key: key, Now: time.Now, Rand: rand.Reader, ParseMetadata: backup.SummarizeMetadata,
		Progress: func(phase string, done, total int) {
			if bar == nil {
				bar = env.NewProgress(phase, int64(total), false)
			}
			if bar.Update(int64(done), int64(total), phase); done == total {
				bar.Finish()
				bar = nil
			}
		},
	})
	if err != nil {
		return err
	}
	return fn(archive)
}

// listClusters returns the IDs of the clusters in an archive, or an error if there are none.
func listClusters(ctx context.Context, archive *maintenance.Archive) ([]string, error) {
	clusters, err := archive.Clusters(ctx)
	if err == nil && len(clusters) == 0 {
		err = fmt.Errorf("%s contains no backups yet", archive.Location())
	}
	return clusters, err
}

// forEachCluster calls fn for each cluster in an archive and stops at the first error.
func forEachCluster(ctx context.Context, archive *maintenance.Archive, fn func(cluster string) error) error {
	clusters, err := listClusters(ctx, archive)
	if err != nil {
		return err
	}
	for _, cluster := range clusters {
		if err := fn(cluster); err != nil {
			return fmt.Errorf("cluster %s: %w", cluster, err)
		}
	}
	return nil
}

// clusterLabel identifies a cluster in a message. The name alone does not, because a cluster that was recovered
// from an archive usually has the name of the lost one. The name is empty if it is unknown.
func clusterLabel(name, id string) string {
	if name == "" {
		return id
	}
	return fmt.Sprintf("%s (%s)", humanize.Printable([]byte(name)), id)
}

// daysDuration is a duration flag that accepts days (7d) as well as Go durations (36h).
type daysDuration time.Duration

// String returns the flag's value.
func (d *daysDuration) String() string {
	if whole := time.Duration(*d) / (24 * time.Hour); whole > 0 && whole*24*time.Hour == time.Duration(*d) {
		return fmt.Sprintf("%dd", whole)
	}
	return time.Duration(*d).String()
}

// Type returns the name of the value's type for help text.
func (d *daysDuration) Type() string { return "duration" }

// Set implements pflag.Value.
func (d *daysDuration) Set(s string) error {
	t, err := timespan.Parse(s)
	if err != nil || t < 0 {
		return fmt.Errorf("must be a number of days such as 7d, or a duration such as 36h")
	}
	*d = daysDuration(t)
	return nil
}
