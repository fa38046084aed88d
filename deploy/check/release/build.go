package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// platform is a GOOS and GOARCH pair.
type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "-" + p.arch }

var platforms = []platform{{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "arm64"}, {"darwin", "amd64"}}

// release describes the version and commit being packaged.
type release struct {
	version    string
	root       string    // repository root
	commitTime time.Time // commit time, used as the timestamp of every file
	scratchDir string    // temporary build directory
}

func newRelease(ctx context.Context, version string) (*release, error) {
	root, err := commandOutput(ctx, ".", nil, "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return nil, fmt.Errorf("failed to read the commit time; packages must be built in a Git clone: %w", err)
	}
	r := &release{version: version, root: strings.TrimSpace(string(root))}
	committed, err := commandOutput(ctx, r.root, nil, "git", "log", "-1", "--format=%ct")
	if err != nil {
		return nil, err
	}
	seconds, err := strconv.ParseInt(strings.TrimSpace(string(committed)), 10, 64)
	r.commitTime = time.Unix(seconds, 0).UTC()
	return r, err
}

// commandOutput runs a command and returns its stdout. On failure, the error includes its stderr.
func commandOutput(ctx context.Context, dir string, env []string, name string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s",
			name, strings.Join(args, " "), errors.Join(err, context.Cause(ctx)), stderr.Bytes())
	}
	return out, err
}

// binaryPath returns the path of the binary for a platform.
func (r *release) binaryPath(p platform) string {
	return filepath.Join(r.scratchDir, p.String(), "starling")
}

// build compiles the binaries and runs the native one to generate manual pages and completions.
func (r *release) build(ctx context.Context, targets []platform) error {
	host := platform{runtime.GOOS, runtime.GOARCH}
	if !slices.Contains(targets, host) {
		return fmt.Errorf("cannot generate manual pages: none of the target binaries runs on this platform (%s); build on a target platform", host)
	}
	for _, p := range targets {
		fmt.Fprintln(os.Stderr, "building for", p)
		// Override the caller's Go environment so that the build is reproducible. Omitting debug
		// information lets it share the build cache with scripts/test.
		env := []string{"GOOS=" + p.os, "GOARCH=" + p.arch, "CGO_ENABLED=0", "GOFLAGS=", "GOWORK=off", "GOEXPERIMENT=", "GOAMD64=v1", "GOARM64=v8.0"}
		if _, err := commandOutput(ctx, r.root, env, "go", "build", "-buildvcs=true",
			"-trimpath", "-gcflags=all=-dwarf=false",
			"-ldflags=-X github.com/starling-db/starling/node.Version="+r.version,
			"-o", r.binaryPath(p), "./cmd/starling"); err != nil {
			return err
		}
	}
	env := []string{"SOURCE_DATE_EPOCH=" + strconv.FormatInt(r.commitTime.Unix(), 10)}
	if _, err := commandOutput(ctx, r.scratchDir, env, r.binaryPath(host), "man", "man"); err != nil {
		return err
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		script, err := commandOutput(ctx, r.scratchDir, nil, r.binaryPath(host), "completion", shell)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(r.scratchDir, shell), script, 0o644); err != nil {
			return err
		}
	}
	if err := r.writeLicenses(ctx); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.scratchDir, "starling.yaml"), generateConfigFile(), 0o644)
}

// licenseFileRE matches the license and notice files of a module.
var licenseFileRE = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)`)

// writeLicenses collects the licenses of all linked modules. Most must be distributed with the
// binary.
func (r *release) writeLicenses(ctx context.Context) error {
	modules, err := commandOutput(ctx, r.root, nil, "go", "list", "-deps", "-f",
		"{{with .Module}}{{if .Version}}{{.Path}}\t{{.Dir}}{{end}}{{end}}", "./cmd/starling")
	if err != nil {
		return err
	}
	goroot, err := commandOutput(ctx, r.root, nil, "go", "env", "GOROOT")
	if err != nil {
		return err
	}
	lines := strings.Fields("Go\t" + string(goroot) + string(modules)) // module paths and cache paths contain no spaces
	var all bytes.Buffer
	written := map[string]bool{}
	for i := 0; i+1 < len(lines); i += 2 {
		module, dir := lines[i], lines[i+1]
		if written[module] {
			continue
		}
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.IsDir() || !licenseFileRE.MatchString(e.Name()) {
				continue
			}
			text, err := os.ReadFile(filepath.Join(dir, e.Name()))
			if err != nil {
				return err
			}
			fmt.Fprintf(&all, "==== %s: %s\n\n%s\n\n", module, e.Name(), bytes.TrimSpace(text))
			written[module] = true
		}
		if !written[module] {
			return fmt.Errorf("cannot distribute module %s: no license file in %s", module, dir)
		}
	}
	return os.WriteFile(filepath.Join(r.scratchDir, "licences"), all.Bytes(), 0o644)
}
