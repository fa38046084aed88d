package setupcmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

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
// its repetition prints the same instructions. The exception is a rotation; see rotateKeys.
func (d directory) write(ctx context.Context, r request) (err error) {
	// Bad input must not leave a directory behind, but the plan counts only under the lock.
	if _, _, err := d.nextPlan(r); err != nil {
		return err
	}
	if err := os.MkdirAll(d.path(adminDir), 0o700); err != nil {
		return err
	}
	lock, err := d.lock()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	old, p, err := d.nextPlan(r)
	if err != nil {
		return err
	}
	written, err := d.loadLedger()
	if err != nil {
		return err
	}
	// The machines may have files that release 0.8 wrote, or that the operator has edited here since the last run.
	if old.Version != 0 {
		if err := d.record(written, old); err != nil {
			return err
		}
	}
	certs := &issuer{dir: d, cluster: p.Cluster, now: time.Now(), renewAll: r.renew, caPhase: p.Rotations[rotateCA].Phase}
	if err := d.writeSecrets(ctx, old, p, r, certs); err != nil {
		return err
	}
	if err := d.writeDirectories(old, p, r, certs, written); err != nil {
		return err
	}
	clients, err := certs.clientCertificates()
	if err != nil {
		return err
	}
	if err := d.savePlan(p.withStage(stageBegun, stageWritten)); err != nil {
		return err
	}
	instructions{d, old, p, r, certs, clients}.print()
	return nil
}

// writeSecrets brings the keys and the credentials of the admin directory up to date.
func (d directory) writeSecrets(ctx context.Context, old, p plan, r request, certs *issuer) error {
	if err := d.checkNoKeyIsLost(p); err != nil {
		return err
	}
	if err := certs.loadAuthority(old.Version == 0); err != nil {
		return err
	}
	if err := d.writeKeys(old, p); err != nil {
		return err
	}
	if (r.archive != "" || r.hasAccess()) && p.Archive.isOn() {
		if err := d.initArchive(ctx, old, p, r); err != nil {
			return fmt.Errorf("--archive: %w", err)
		}
	}
	if err := d.rotateKeys(p, certs.now); err != nil {
		return err
	}
	return certs.loadAuthority(false) // a rotation may have replaced it
}

func (d directory) writeDirectories(old, p plan, r request, certs *issuer, written ledger) error {
	// Without the script, nobody installs the files of a run that has failed halfway.
	if old.Version != 0 {
		if err := removeIfExists(d.path(adminDir, updateScript)); err != nil {
			return err
		}
	}
	for _, name := range toClear(old, p, r.forget) {
		if err := d.clearMachine(name); err != nil {
			return err
		}
	}
	if err := d.writeAdmin(p, certs); err != nil {
		return err
	}
	for _, m := range p.Machines {
		if err := d.writeMachine(p, m, certs, written); err != nil {
			return err
		}
	}
	if p.changesSettings(old) {
		if err := d.checkSettingsAreApplied(p); err != nil {
			return err
		}
	}
	if err := d.record(written, p); err != nil {
		return err
	}
	return d.writeScripts(p, written)
}

// changesSettings reports whether the nodes need new settings for something other than their seeds.
func (p plan) changesSettings(old plan) bool {
	return old.Encrypt != p.Encrypt || old.Archive != p.Archive || !maps.Equal(old.Settings, p.Settings) ||
		p.Rotations[rotateDataKey].Stage == stageBegun || p.Rotations[rotateArchiveKey].Stage == stageBegun
}

// checkSettingsAreApplied returns an error if a machine's settings were kept because the operator has edited them.
// That machine would run without the settings that the command was asked for.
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
		return fmt.Errorf("the new settings are missing from %s; merge each .new file, "+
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
	written, err := d.loadLedger()
	if err != nil {
		return old, next, err
	}
	// The ledger, or a directory that release 0.8 has left, tells a repeated --forget from a misspelled name.
	r.forget = slices.DeleteFunc(slices.Clone(r.forget), func(name string) bool {
		_, err := os.Stat(d.path(name, settingsFile))
		return (err == nil || name != adminDir && written.checksums(name) != nil) && !slices.Contains(names(old.Machines), name)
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
			return newKeyText(k.kind), nil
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

func newKeyText(kind keyfile.Kind) []byte {
	var key keyfile.Key
	_, _ = rand.Read(key[:]) // never fails
	return []byte(kind.Text(key))
}

// initArchive creates or checks the archive. It keeps the files for S3 only once they have worked, so that the
// operator can correct them.
func (d directory) initArchive(ctx context.Context, old, p plan, r request) error {
	a, access := p.Archive, d.storeOptions(p.Archive)
	given := map[string][]byte{}
	for name, path := range map[string]string{credentialsFile: r.credentialsFile, archiveCAFile: r.archiveCAFile} {
		if path == "" {
			continue
		}
		// The file is read more than once, which a pipe does not allow.
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			return cmdenv.Usagef("%s is not a regular file", path)
		}
		var err error
		if given[name], err = os.ReadFile(path); err != nil {
			return &cmdenv.UsageError{Err: err}
		}
	}
	// The next key exists from the start of a rotation until rotateKeys has put it in place.
	keyPath := d.path(adminDir, archiveKeyFile)
	if _, err := os.Stat(keyPath + nextSuffix); len(p.FormerArchives) > len(old.FormerArchives) ||
		err == nil && p.Rotations[rotateArchiveKey].Stage == stageBegun {
		keyPath += nextSuffix
	}
	access.CredentialsFile = cmp.Or(r.credentialsFile, access.CredentialsFile)
	access.CAFile = cmp.Or(r.archiveCAFile, access.CAFile)
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(d.env.Timeout, archiveTimeout))
	defer cancel()
	// The operator must read what the nodes write on other machines, and has no group in common with them.
	result, err := backupcmd.InitArchive(ctx, a.Location, keyPath, access, 0o755)
	if errors.Is(err, backup.ErrExists) && r.rotate == rotateArchiveKey {
		return fmt.Errorf("%w; a new key needs a location that has no archive", err)
	} else if errors.Is(err, backup.ErrExists) {
		return fmt.Errorf("%w; to use the archive's key, copy it to %s", err, d.path(adminDir, archiveKeyFile))
	} else if err != nil {
		return err
	}
	result.WarnOfOverwrites(d.env)
	for name, content := range given {
		if err := writeFile(d.path(adminDir, name), content, secretMode); err != nil {
			return err
		}
	}
	return nil
}

func (d directory) writeAdmin(p plan, certs *issuer) error {
	if err := certs.ensure(d.path(adminDir, adminUser), identity.User, adminUser); err != nil {
		return err
	}
	path, err := filepath.Abs(d.path(adminDir))
	if err != nil {
		return err
	}
	return d.writeText(d.path(adminDir, shellFile), p.shellSettings(path))
}

func (d directory) writeMachine(p plan, m machine, certs *issuer, written ledger) error {
	if err := os.MkdirAll(d.path(m.Name, certsDir), 0o700); err != nil {
		return err
	}
	if err := certs.ensureNode(m, p.Hosts); err != nil {
		return err
	}
	for _, name := range sharedFileNames {
		if err := d.share(name, m, slices.Contains(p.sharedFiles(), name), written); err != nil {
			return err
		}
	}
	for name, body := range p.textFiles(m) {
		if err := d.writeText(d.path(m.Name, name), body); err != nil {
			return err
		}
	}
	return nil
}

// share updates a machine's copy of a file of the admin directory, or deletes the copy if the plan does not use it.
// It keeps a file that the admin directory has never had.
func (d directory) share(name string, m machine, isUsed bool, written ledger) error {
	source, target := d.path(adminDir, name), d.path(m.Name, name)
	got, err := readIfExists(target)
	if err != nil {
		return err
	}
	isReplaceable := got == nil || written.has(adminDir, got)
	if !isUsed && isReplaceable {
		return removeIfExists(target)
	} else if !isUsed {
		return nil
	}
	switch want, err := os.ReadFile(source); {
	case err != nil || bytes.Equal(got, want):
		return err
	case isReplaceable:
		return writeFile(target, want, secretMode)
	}
	d.env.Notef("Warning: %s differs from %s, and was kept. To get a new copy, delete it and run this command again.", target, source)
	return nil
}
