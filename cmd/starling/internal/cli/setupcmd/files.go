package setupcmd

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/textfile"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/security/identity"
)

const secretMode, publicMode fs.FileMode = 0o600, 0o644

// directory is the directory in which setup keeps a cluster's files. None of its methods leaves a file half written.
type directory struct {
	env  *cmdenv.Env
	root string
}

func (d directory) path(names ...string) string {
	return filepath.Join(append([]string{d.root}, names...)...)
}

// word returns a path for a command line that the operator will run.
func (d directory) word(names ...string) string {
	path := d.path(names...)
	// A leading dash would start a flag, and scp takes the text before a colon for a host.
	if !filepath.IsAbs(path) && (path[0] == '-' || strings.Contains(path, ":")) {
		path = "./" + path
	}
	return shellquote.Word(path)
}

// command returns a command line of starling setup for this directory.
func (d directory) command(flags string) string {
	return strings.TrimSpace("starling setup " + d.word() + " " + flags)
}

// loadPlan returns the zero plan if no run has been completed.
func (d directory) loadPlan() (p plan, _ error) {
	path := d.path(adminDir, planFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	} else if err != nil {
		return p, err
	}
	if err := p.parse(text); err != nil {
		return p, fmt.Errorf("%s: %w; restore the file, or delete it and give all machines and options again", path, err)
	}
	return p, nil
}

func (p *plan) parse(raw []byte) error {
	text, err := textfile.Decode(raw)
	if err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(p); err != nil {
		return err
	}
	return p.checkLoaded()
}

// checkLoaded checks a plan that may have been edited, because its names become paths and commands.
func (p plan) checkLoaded() error {
	if p.Version != planVersion {
		return fmt.Errorf("the version is %d, but this release reads only version %d", p.Version, planVersion)
	}
	if len(p.nodes()) == 0 || p.Archive.Location == "" {
		return errors.New("the nodes or the archive are missing")
	}
	for _, m := range p.Machines {
		if _, err := parseMachine(m.String(), m.Spare); err != nil {
			return err
		}
	}
	if err := cmp.Or(identity.ValidateUserName(p.Cluster), p.checkMachines(), p.checkRotations()); err != nil {
		return err
	}
	_, err := p.config()
	return err
}

func (d directory) savePlan(p plan) error {
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	return writeFile(d.path(adminDir, planFile), append(text, '\n'), publicMode)
}

// writeFile atomically and durably replaces a file.
func writeFile(path string, content []byte, mode fs.FileMode) error {
	if err := cmdenv.WriteFile(path, content, mode); err != nil {
		return err
	}
	syncDir(filepath.Dir(path))
	return nil
}

func syncDir(path string) {
	if dir, err := os.Open(path); err == nil {
		_ = dir.Sync() // not every system can sync a directory
		_ = dir.Close()
	}
}

// readIfExists returns nil for a missing file.
func readIfExists(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// lock keeps other runs from changing the directory.
func (d directory) lock() (io.Closer, error) {
	lock, err := vfs.Default.Lock(d.path(adminDir, lockFile))
	if err != nil {
		return nil, fmt.Errorf("failed to lock %s; another starling setup may be running: %w", d.path(adminDir), err)
	}
	return lock, nil
}

// readOrCreate returns the content of a file. If the file does not exist, it first writes what create returns.
func readOrCreate(path string, mode fs.FileMode, create func() ([]byte, error)) ([]byte, error) {
	content, err := os.ReadFile(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return content, err
	}
	if content, err = create(); err != nil {
		return nil, err
	}
	return content, writeFile(path, content, mode)
}

// copyIfMissing copies a file, and reports whether the target has the same content now.
func copyIfMissing(source, target string, mode fs.FileMode) (isEqual bool, _ error) {
	want, err := os.ReadFile(source)
	if err != nil {
		return false, err
	}
	got, err := readOrCreate(target, mode, func() ([]byte, error) { return want, nil })
	return bytes.Equal(got, want), err
}

// withChecksum adds the first line by which a later run tells that the rest has not been edited.
func withChecksum(body string) string {
	sum := sha256.Sum256([]byte(body))
	return fmt.Sprintf("# starling setup updates this file until you edit it (checksum %x).\n%s", sum[:6], body)
}

// isWrittenFrom reports whether a file, which may have been edited since, was written from the settings in body.
func isWrittenFrom(file []byte, body string) bool {
	header, _, _ := strings.Cut(withChecksum(body), "\n")
	return strings.Contains(string(file), header)
}

// writeText writes a file of settings, unless the operator has edited it. If the settings for an edited file have
// changed, it writes them beside that file.
func (d directory) writeText(path, body string) error {
	want := withChecksum(body)
	got, err := readOrCreate(path, publicMode, func() ([]byte, error) { return []byte(want), nil })
	if err != nil {
		return err
	}
	switch {
	case isWrittenFrom(got, body):
		return nil
	case isUnedited(got):
		return writeFile(path, []byte(want), publicMode)
	}
	d.env.Notef("Warning: %s has been edited, so it was kept. To apply the current settings, merge %[1]s.new into it, "+
		"including the first line.", path)
	return writeFile(path+".new", []byte(want), publicMode)
}
