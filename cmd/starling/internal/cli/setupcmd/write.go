package setupcmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/cmd/starling/internal/cli/backupcmd"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
)

// archiveTimeout limits each access to the archive, unless --timeout is set.
const archiveTimeout = 30 * time.Second

// write runs setup without --finish. It saves the plan last, so an interrupted run leaves the former plan, and
// its repetition prints the same instructions.
func (d directory) write(ctx context.Context, r request) (err error) {
	// Bad input must not leave a directory behind, but the plan counts only under the lock.
	if _, _, err := d.nextPlan(r); err != nil {
		return err
	}
	if err := os.MkdirAll(d.path(adminDir), 0o700); err != nil {
		return err
	}
	lock, err := vfs.Default.Lock(d.path(adminDir, lockFile))
	if err != nil {
		return fmt.Errorf("failed to lock %s; another starling setup may be running: %w", d.path(adminDir), err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	old, p, err := d.nextPlan(r)
	if err != nil {
		return err
	}
	if err := d.checkNoKeyIsLost(p); err != nil {
		return err
	}
	certs := &issuer{dir: d, cluster: p.Cluster, now: time.Now(), renewAll: r.renew}
	if err := certs.loadAuthority(old.Version == 0); err != nil {
		return err
	}
	if err := d.writeKeys(old, p); err != nil {
		return err
	}
	if r.archive != "" && p.Archive.isOn() {
		if err := d.initArchive(ctx, p.Archive, r); err != nil {
			return fmt.Errorf("--archive: %w", err)
		}
	}
	if err := d.writeAdmin(p, certs); err != nil {
		return err
	}
	for _, m := range p.Machines {
		if err := d.writeMachine(p, m, certs); err != nil {
			return err
		}
	}
	if old.Encrypt != p.Encrypt || old.Archive != p.Archive {
		if err := d.checkSettingsAreApplied(p); err != nil {
			return err
		}
	}
	if err := d.savePlan(p); err != nil {
		return err
	}
	d.printInstructions(old, p, r, certs.firstExpiry)
	return nil
}

// checkSettingsAreApplied returns an error if a machine's settings were kept because the operator has edited them.
// That machine would run without the encryption or the archive that the command was asked for.
func (d directory) checkSettingsAreApplied(p plan) error {
	var kept []string
	for _, m := range p.Machines {
		path := d.path(m.Name, settingsFile)
		file, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if !isWrittenFrom(file, p.textFiles(m)[settingsFile]) {
			kept = append(kept, path)
		}
	}
	if len(kept) > 0 {
		return fmt.Errorf("the new settings for encryption or backups are missing from %s; merge each .new file, "+
			"then repeat this command with the same flags", strings.Join(kept, ", "))
	}
	return nil
}

func (d directory) nextPlan(r request) (old, next plan, err error) {
	if old, err = d.loadPlan(); err != nil {
		return old, next, err
	}
	root, err := filepath.Abs(d.root)
	if err != nil {
		return old, next, err
	}
	// A forgotten machine keeps its directory, which tells a repeated --forget from a misspelled name.
	r.forget = slices.DeleteFunc(slices.Clone(r.forget), func(name string) bool {
		_, err := os.Stat(d.path(name, settingsFile))
		return err == nil && !slices.Contains(names(old.Machines), name)
	})
	// Without the plan, only the key shows that the nodes encrypt. They would not start without it.
	if _, err := os.Stat(d.path(adminDir, dataKeyFile)); err == nil && old.Version == 0 && r.encrypt == nil {
		return old, next, cmdenv.Usagef("%s exists; add --encrypt to use it, or --encrypt=false if no node has", d.path(adminDir, dataKeyFile))
	}
	if next, err = r.applyTo(old, filepath.Base(root)); err != nil {
		return old, next, &cmdenv.UsageError{Err: err}
	}
	return old, next, nil
}

// checkNoKeyIsLost returns an error if the admin directory lacks a key that a machine's directory shows to be in use.
// The plan cannot tell, because it may have been lost with the key.
func (d directory) checkNoKeyIsLost(p plan) error {
	for _, k := range []struct {
		file, evidence string
		isUsed         bool
	}{
		{certs.CAKeyFile, filepath.Join(certsDir, certs.CACertFile), true},
		{archiveKeyFile, archiveKeyFile, p.Archive.isOn()},
		{dataKeyFile, dataKeyFile, p.Encrypt},
	} {
		path := d.path(adminDir, k.file)
		if _, err := os.Stat(path); !k.isUsed || !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		for _, m := range p.Machines {
			if _, err := os.Stat(d.path(m.Name, k.evidence)); err == nil {
				return fmt.Errorf("%w that has %s; for a new cluster, use an empty directory", lostKeyError(path), d.path(m.Name, k.evidence))
			}
		}
	}
	return nil
}

// writeKeys creates the keys that the plan needs for the first time.
func (d directory) writeKeys(old, p plan) error {
	for _, k := range []struct {
		kind            keyfile.Kind
		file            string
		wasUsed, isUsed bool
	}{
		{keyfile.Archive, archiveKeyFile, old.Version != 0 && old.Archive.isOn(), p.Archive.isOn()},
		{keyfile.Data, dataKeyFile, old.Encrypt, p.Encrypt},
	} {
		if !k.isUsed {
			continue
		}
		path := d.path(adminDir, k.file)
		text, err := readOrCreate(path, secretMode, func() ([]byte, error) {
			if k.wasUsed {
				return nil, lostKeyError(path)
			}
			var key keyfile.Key
			_, _ = rand.Read(key[:]) // never fails
			return []byte(k.kind.Text(key)), nil
		})
		if err != nil {
			return err
		}
		if _, err := k.kind.Parse(text); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// initArchive creates or checks the archive. It keeps the files for S3 only once they have worked, so that the
// operator can correct them.
func (d directory) initArchive(ctx context.Context, a archivePlan, r request) error {
	access := d.storeOptions(a)
	given := map[string]string{credentialsFile: r.credentialsFile, archiveCAFile: r.archiveCAFile}
	for name, path := range given {
		if err := checkNotReplaced(path, d.path(adminDir, name)); err != nil {
			return err
		}
	}
	access.CredentialsFile = cmp.Or(r.credentialsFile, access.CredentialsFile)
	access.CAFile = cmp.Or(r.archiveCAFile, access.CAFile)
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(d.env.Timeout, archiveTimeout))
	defer cancel()
	// The operator must read what the nodes write on other machines, and has no group in common with them.
	result, err := backupcmd.InitArchive(ctx, a.Location, d.path(adminDir, archiveKeyFile), access, 0o755)
	if errors.Is(err, backup.ErrExists) {
		return fmt.Errorf("%w; to use the archive's key, copy it to %s", err, d.path(adminDir, archiveKeyFile))
	} else if err != nil {
		return err
	}
	result.WarnOfOverwrites(d.env)
	for name, path := range given {
		if path == "" {
			continue
		}
		if _, err := copyIfMissing(path, d.path(adminDir, name), secretMode); err != nil {
			return err
		}
	}
	return nil
}

// checkNotReplaced returns an error if a file from the command line differs from the copy of an earlier run.
func checkNotReplaced(given, kept string) error {
	if given == "" {
		return nil
	}
	// The file is read more than once, which a pipe does not allow.
	if info, err := os.Stat(given); err == nil && !info.Mode().IsRegular() {
		return cmdenv.Usagef("%s is not a regular file", given)
	}
	want, err := os.ReadFile(given)
	if err != nil {
		return &cmdenv.UsageError{Err: err}
	}
	got, err := os.ReadFile(kept)
	if errors.Is(err, fs.ErrNotExist) || err == nil && bytes.Equal(got, want) {
		return nil
	}
	return cmp.Or(err, cmdenv.WithExitCode(fmt.Errorf("%s differs from %s, which setup does not replace; "+
		"first delete that file and its copies in the machines' directories", given, kept), cmdenv.ExitPrecondition))
}

func (d directory) writeAdmin(p plan, certs *issuer) error {
	if err := certs.ensure(d.path(adminDir, adminUser), identity.User, adminUser, ""); err != nil {
		return err
	}
	path, err := filepath.Abs(d.path(adminDir))
	if err != nil {
		return err
	}
	return d.writeText(d.path(adminDir, shellFile), p.shellSettings(path))
}

func (d directory) writeMachine(p plan, m machine, certs *issuer) error {
	if err := os.MkdirAll(d.path(m.Name, certsDir), 0o700); err != nil {
		return err
	}
	if err := certs.ensureNode(m); err != nil {
		return err
	}
	for _, name := range p.sharedFiles() {
		source, target := d.path(adminDir, name), d.path(m.Name, name)
		if isEqual, err := copyIfMissing(source, target, secretMode); err != nil {
			return err
		} else if !isEqual {
			d.env.Notef("Warning: %s differs from %s, and was kept. To get a new copy, delete it and run this command again.",
				target, source)
		}
	}
	for name, body := range p.textFiles(m) {
		if err := d.writeText(d.path(m.Name, name), body); err != nil {
			return err
		}
	}
	return nil
}
