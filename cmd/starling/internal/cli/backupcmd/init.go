package backupcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/keyfile"
)

// initTimeout is the default time limit for creating an archive. --timeout overrides it.
const initTimeout = 30 * time.Second

func backupInitCommand(env *cmdenv.Env) *cobra.Command {
	var keyFile string
	var access s3Flags
	cmd := &cobra.Command{
		Use:   "init LOCATION",
		Short: "Create a backup archive and its encryption key",
		Long: `Create a backup archive and its encryption key. The command tests access to the archive by writing,
reading and listing an object, and then prints the settings to add to every node. It does not need a
running cluster.

LOCATION is a directory that all nodes can access, or s3://BUCKET/PREFIX. For an object store other
than Amazon S3, append ?endpoint=https://HOST:PORT. The URL parameters sse, sse-kms-key-id and
storage-class set the server-side encryption and the storage class of large, long-lived objects.
Add addressing=virtual if the store expects the bucket in the host name. S3 Express is not supported.

` + credentialsHelp + `

Backups cannot be restored without the key file. If the key file already exists, the command uses
it and never overwrites it. The exit code is 7 if the archive was created with a different key.`,
		Example: `  starling backup init /mnt/backup --key starling.key
  starling backup init 's3://backup/prod?endpoint=https://10.0.0.9:9000' --key starling.key --credentials s3.ini`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if keyFile == "" {
				return cmdenv.Usagef("--key is required: specify a file for the encryption key, such as starling.key")
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), cmp.Or(env.Timeout, initTimeout))
			defer cancel()
			setup, err := InitArchive(ctx, args[0], keyFile, access.options(), 0o750)
			if err != nil {
				return err
			}
			return showArchiveSetup(env, setup)
		},
	}
	cmd.Flags().StringVar(&keyFile, "key", "", "encryption key file; created if it does not exist")
	access.register(cmd)
	return cmd
}

// ArchiveSetup describes an initialized archive and the settings that nodes need to use it.
type ArchiveSetup struct {
	// Location is the archive's location. KeyFile, CredentialsFile and CAFile are absolute file
	// paths.
	Location          string `json:"archive"`
	KeyFile           string `json:"archive_key"`
	CredentialsFile   string `json:"archive_credentials,omitempty"`
	CredentialsSource string `json:"archive_credentials_source,omitempty"`
	CAFile            string `json:"archive_ca,omitempty"`
	// CreatedArchive and CreatedKey report whether the archive and the key were newly created.
	CreatedArchive bool `json:"new_archive"`
	CreatedKey     bool `json:"new_key"`
	// AllowsOverwrite is set if the archive is new and its object store does not support
	// conditional writes, so that an upload can overwrite an existing object.
	AllowsOverwrite bool `json:"allows_overwrite,omitempty"`
}

// InitArchive creates an archive at address and its key file. An existing archive or key is left
// unchanged. A new directory gets the given mode, from which its objects inherit theirs.
func InitArchive(
	ctx context.Context, address, keyFile string, access store.Options, mode fs.FileMode,
) (setup ArchiveSetup, err error) {
	objectStore, err := store.Open(address, access)
	if err != nil {
		return setup, &cmdenv.UsageError{Err: err}
	}
	setup = ArchiveSetup{
		Location: address, KeyFile: keyFile, CredentialsFile: access.CredentialsFile,
		CredentialsSource: access.CredentialsSource,
		CAFile:            access.CAFile,
	}
	if dir, ok := strings.CutPrefix(objectStore.Location, "file://"); ok {
		setup.Location = filepath.FromSlash(dir)
		switch err := os.Mkdir(setup.Location, mode); {
		case errors.Is(err, fs.ErrNotExist):
			return setup, fmt.Errorf("%s does not exist: check that the path is correct and that the volume is mounted",
				filepath.Dir(setup.Location))
		case err != nil && !errors.Is(err, fs.ErrExist):
			return setup, err
		}
	}
	// Make the paths absolute, because the nodes that use them have a different working directory.
	for _, file := range []*string{&setup.KeyFile, &setup.CredentialsFile, &setup.CAFile} {
		if *file != "" {
			if *file, err = filepath.Abs(*file); err != nil {
				return setup, err
			}
		}
	}
	key, newKey, err := keyfile.Archive.ReadOrCreate(setup.KeyFile)
	if err != nil {
		return setup, err
	}
	existed, err := backup.Init(ctx, objectStore, key, rand.Reader)
	if errors.Is(err, backup.ErrExists) && newKey {
		return setup, errors.Join(err, os.Remove(setup.KeyFile)) // the new key cannot decrypt the existing archive
	}
	setup.CreatedArchive, setup.CreatedKey = !existed, newKey
	if err == nil && !existed {
		setup.AllowsOverwrite, err = backup.AllowsOverwrite(ctx, objectStore, key, rand.Reader)
	}
	return setup, err
}

// serverFlags returns the server flags for this archive, quoted for a shell.
func (m ArchiveSetup) serverFlags() string {
	flags := "--archive " + render.ShellQuote([]byte(m.Location)) +
		" --archive-key " + render.ShellQuote([]byte(m.KeyFile))
	if m.CredentialsFile != "" {
		flags += " --archive-credentials " + render.ShellQuote([]byte(m.CredentialsFile))
	}
	if m.CredentialsSource != "" {
		flags += " --archive-credentials-source " + m.CredentialsSource
	}
	if m.CAFile != "" {
		flags += " --archive-ca " + render.ShellQuote([]byte(m.CAFile))
	}
	return flags
}

// WarnOfOverwrites prints a warning if AllowsOverwrite is set.
func (m ArchiveSetup) WarnOfOverwrites(env *cmdenv.Env) {
	if m.AllowsOverwrite {
		env.Notef("Warning: the store does not support If-None-Match, so an upload can overwrite an object. " +
			"Enable object lock.")
	}
}

func showArchiveSetup(env *cmdenv.Env, setup ArchiveSetup) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(setup)
	}
	switch {
	case setup.CreatedKey:
		env.Notef("Created the archive and saved its encryption key to %s.", setup.KeyFile)
	case setup.CreatedArchive:
		env.Notef("Created the archive with the existing key in %s.", setup.KeyFile)
	default:
		env.Notef("The archive already exists and uses the key in %s.", setup.KeyFile)
	}
	setup.WarnOfOverwrites(env)
	env.Notef("\nBackups cannot be restored without this key. Copy the key now, " +
		"and store the copy somewhere other than this machine or the archive." +
		"\n\nCopy the key file to the same path on every node. The user that runs the node must be able to " +
		"read the key and write to the archive; the packaged service cannot read home directories." +
		"\n\nStart each node with these settings:\n")
	fmt.Fprintln(env.Stdout, setup.serverFlags())
	env.FlushNotef("\nThen run: starling backup enable")
	return nil
}
