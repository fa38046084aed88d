// Package overlay builds test binaries from edited copies of source files, with go build -overlay. The
// files on disk do not change, so an edit cannot reach a release.
package overlay

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/starling-db/starling/internal/base/invariants"
)

// Module is the path of this module.
const Module = "github.com/starling-db/starling"

// An Edit replaces Anchor in File with Replacement.
type Edit struct {
	File, Anchor, Replacement string
	// Everywhere replaces each occurrence of Anchor. Otherwise, Anchor must occur exactly once.
	Everywhere bool
}

// Files maps the absolute paths of edited and new files to their contents.
type Files map[string]string

// Apply makes the edits in order, to files under root. It fails if an anchor does not match, which means
// that the source has changed.
func (f Files) Apply(root string, edits []Edit) error {
	for _, e := range edits {
		path := filepath.Join(root, e.File)
		text, ok := f[path]
		if !ok {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			text = string(b)
		}
		if n := strings.Count(text, e.Anchor); n == 0 || n > 1 && !e.Everywhere {
			return fmt.Errorf("%s has %d occurrences of %q, want 1", e.File, n, e.Anchor)
		}
		f[path] = strings.ReplaceAll(text, e.Anchor, e.Replacement)
	}
	return nil
}

// Import makes a file that has been edited import a package.
func (f Files) Import(path, importPath string) {
	text := f[path]
	clause := strings.Index("\n"+text, "\npackage ")
	end := clause + strings.Index(text[clause:], "\n")
	f[path] = fmt.Sprintf("%s; import %q%s", text[:end], importPath, text[end:]) // keeps the line numbers
}

// BuildTests compiles the tests of a package, with invariant checks, to a new binary in dir. The flags
// are always the same, so that every caller gets the same build and shares its cache.
func (f Files) BuildTests(importPath, dir string) (binary string, err error) {
	return f.BuildTestsWith(importPath, dir, "-trimpath", "-gcflags=all=-dwarf=false", "-ldflags=-w",
		"-tags", invariants.BuildTag)
}

// BuildTestsWith is like BuildTests, but uses only the given flags and those in GOFLAGS.
func (f Files) BuildTestsWith(importPath, dir string, flags ...string) (binary string, err error) {
	if dir, err = os.MkdirTemp(dir, "build"); err != nil {
		return "", err
	}
	index, err := f.write(dir)
	if err != nil {
		return "", err
	}
	binary = filepath.Join(dir, filepath.Base(importPath)+".test")
	cmd := exec.Command("go", "test", "-c", "-vet=off", "-overlay", index, "-o", binary, importPath)
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the tests of %s with an overlay: %w\n%s", importPath, err, out)
	}
	return binary, nil
}

// write stores the files in dir, and returns the argument for -overlay.
func (f Files) write(dir string) (index string, err error) {
	copies := map[string]string{}
	for path, text := range f {
		copies[path] = filepath.Join(dir, fmt.Sprint(len(copies), "-", filepath.Base(path)))
		if err := os.WriteFile(copies[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	b, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return "", err
	}
	index = filepath.Join(dir, "overlay.json")
	return index, os.WriteFile(index, b, 0o600)
}

// Toolchain describes the go command in the PATH, as seen from the working directory.
type Toolchain struct {
	Version     string `json:"GOVERSION"`
	Root        string `json:"GOROOT"`
	ModuleFile  string `json:"GOMOD"`
	ModuleCache string `json:"GOMODCACHE"`
}

// FindToolchain runs go env.
func FindToolchain() (t Toolchain, err error) {
	out, err := exec.Command("go", "env", "-json", "GOVERSION", "GOROOT", "GOMOD", "GOMODCACHE").Output()
	if err != nil {
		return t, fmt.Errorf("go env: %w", err)
	}
	err = json.Unmarshal(out, &t)
	return t, err
}

// ModuleRoot returns the directory of the main module.
func (t Toolchain) ModuleRoot() string { return filepath.Dir(t.ModuleFile) }
