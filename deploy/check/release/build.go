package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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

// The variables that the linker sets.
const (
	versionSymbol = "github.com/starling-db/starling/node.Version"
	commitSymbol  = "github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv.linkedRevision"
)

// release describes the version and commit being packaged.
type release struct {
	version    string
	commit     string    // as `starling version` prints it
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
	commit, err := commandOutput(ctx, r.root, nil, "./scripts/version", "--commit")
	if err != nil {
		return nil, err
	}
	r.commit = strings.TrimSpace(string(commit))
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

// noticesPath returns the path of the third-party license notices for a platform.
func (r *release) noticesPath(p platform) string {
	return filepath.Join(r.scratchDir, p.String(), "notices")
}

// build compiles the binaries and runs the native one to generate manual pages and completions.
func (r *release) build(ctx context.Context, targets []platform) error {
	host := platform{runtime.GOOS, runtime.GOARCH}
	if !slices.Contains(targets, host) {
		return fmt.Errorf("cannot generate manual pages: none of the target binaries runs on this platform (%s); build on a target platform", host)
	}
	for _, p := range targets {
		fmt.Fprintln(os.Stderr, "building for", p)
		if err := r.compile(ctx, p); err != nil {
			return err
		}
	}
	env := []string{"TZ=UTC", "SOURCE_DATE_EPOCH=" + strconv.FormatInt(r.commitTime.Unix(), 10)}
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
	return os.WriteFile(filepath.Join(r.scratchDir, "starling.yaml"), generateConfigFile(), 0o644)
}

// compile writes a platform's binary and the license notices of the code in it.
func (r *release) compile(ctx context.Context, p platform) error {
	// Override the caller's Go environment so that the build is reproducible. An empty GOFLAGS would
	// not override a value set with `go env -w`.
	env := []string{
		"GOOS=" + p.os, "GOARCH=" + p.arch, "CGO_ENABLED=0", "GOFLAGS=-mod=readonly", "GOWORK=off",
		"GOEXPERIMENT=", "GOFIPS140=off", "GOAMD64=v1", "GOARM64=v8.0",
	}
	// With -buildvcs, the binary would change when the commit or one of its ancestors gets a tag.
	ldflags := fmt.Sprintf("-ldflags=-X %s=%s -X %s=%s", versionSymbol, r.version, commitSymbol, r.commit)
	if _, err := commandOutput(ctx, r.root, env, "go", "build", "-buildvcs=false", "-trimpath",
		"-gcflags=all=-dwarf=false", ldflags, "-o", r.binaryPath(p), "./cmd/starling"); err != nil {
		return err
	}
	notices, err := commandOutput(ctx, r.root, env, "./scripts/notices")
	if err != nil {
		return err
	}
	return os.WriteFile(r.noticesPath(p), notices, 0o644)
}
