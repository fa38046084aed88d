// Command release builds the release packages: .deb, .rpm and a tarball for Linux, a tarball for
// macOS, and the Helm chart. The output is reproducible for a given commit and Go version.
// scripts/packages runs it.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
)

// versionRE matches versions that package managers can order, such as 1.2.0 and 1.2.0-rc1.
var versionRE = regexp.MustCompile(`^(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(-[0-9A-Za-z]+(\.[0-9A-Za-z]+)*)?$`)

func main() {
	if len(os.Args) < 2 || !versionRE.MatchString(os.Args[1]) {
		fmt.Fprintln(os.Stderr, "usage: ./scripts/packages VERSION [PLATFORM...], with a version such as 1.2.0 or 1.2.0-rc1")
		os.Exit(2)
	}
	targets, err := selectPlatforms(os.Args[2:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	dir, err := run(ctx, os.Args[1], targets)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(1)
	}
	fmt.Println("Wrote the packages to", dir)
}

// selectPlatforms returns the named platforms, or all of them if names is empty.
func selectPlatforms(names []string) ([]platform, error) {
	if len(names) == 0 {
		return platforms, nil
	}
	var selected []platform
	for _, name := range names {
		i := slices.IndexFunc(platforms, func(p platform) bool { return p.String() == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown platform %q: want one of %v", name, platforms)
		}
		selected = append(selected, platforms[i])
	}
	return selected, nil
}

// run builds the packages in dist/VERSION.
func run(ctx context.Context, version string, targets []platform) (dir string, err error) {
	r, err := newRelease(ctx, version)
	if err != nil {
		return "", err
	}
	dir = filepath.Join(r.root, "dist", version)
	return dir, r.writeTo(ctx, dir, targets)
}

// writeTo builds the packages in a new directory, which appears only when they are all complete.
func (r *release) writeTo(ctx context.Context, dir string, targets []platform) (err error) {
	if _, err := os.Lstat(dir); err == nil {
		return fmt.Errorf("%s already exists: remove it to rebuild the packages", dir)
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if r.scratchDir, err = os.MkdirTemp(filepath.Dir(dir), ".unfinished-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.scratchDir)) }()
	if err := r.build(ctx, targets); err != nil {
		return err
	}
	staging := filepath.Join(r.scratchDir, "done")
	if err := os.Mkdir(staging, 0o755); err != nil {
		return err
	}
	for _, p := range targets {
		if err := r.buildPackages(ctx, p, staging); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
	}
	if err := r.writeChart(staging); err != nil {
		return err
	}
	if err := writeChecksums(staging); err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return os.Rename(staging, dir)
}
