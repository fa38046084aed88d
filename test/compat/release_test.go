//go:build unix

package compat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/proctest"
)

// moduleRoot is the module root, relative to this package.
const moduleRoot = "../.."

// binaries are the binaries of one version.
type binaries struct {
	starling string
	// load and linearLoad are the paths of the workload programs, built with this version's client
	// library. They are empty for the releases before the latest one.
	load, linearLoad string
}

// buildDir holds all programs and sources. TestMain removes it.
var buildDir string

// releaseBuilders holds a function for each release that builds its programs once and caches the result.
var releaseBuilders = func() map[release.Release]func() (binaries, error) {
	builders := make(map[release.Release]func() (binaries, error))
	for _, r := range release.All {
		builders[r] = sync.OnceValues(func() (binaries, error) { return buildRelease(r) })
	}
	return builders
}()

var buildCurrent = sync.OnceValues(func() (binaries, error) {
	starling, err := proctest.Binary()
	if err != nil {
		return binaries{}, err
	}
	return buildLoads(binaries{starling: starling}, "", buildDir)
})

// earlierRelease returns the programs of a release.
func earlierRelease(t *testing.T, r release.Release) binaries {
	t.Helper()
	r.RequireCommit(t, moduleRoot)
	p, err := releaseBuilders[r]()
	if err != nil {
		t.Fatalf("release %s: %v", r.Name, err)
	}
	return p
}

// buildRelease builds the server of a release. For the latest release, it also builds the workloads with its client
// library. The servers of the others only write data.
func buildRelease(r release.Release) (binaries, error) {
	if err := proctest.StatSources(); err != nil {
		return binaries{}, err
	}
	dir := filepath.Join(buildDir, r.Name)
	sources, p := filepath.Join(dir, "sources"), binaries{starling: filepath.Join(dir, "starling")}
	// Use this tree's workload sources, because this tree must parse the histories that they write.
	if err := r.ExportSources(moduleRoot, sources, "test/history", "test/workload", "test/lines", "test/compat"); err != nil {
		return p, err
	}
	if err := proctest.Build(sources, "cmd/starling", p.starling); err != nil || r != release.All[len(release.All)-1] {
		return p, err
	}
	p, err := buildLoads(p, sources, dir)
	if err != nil {
		return p, fmt.Errorf("a load may use only the API of the release: %w", err)
	}
	return p, nil
}

// buildLoads builds the workload commands from sources into dir, and adds them to p.
func buildLoads(p binaries, sources, dir string) (binaries, error) {
	p.load, p.linearLoad = filepath.Join(dir, "load"), filepath.Join(dir, "linearload")
	return p, errors.Join(
		proctest.Build(sources, "test/compat/load", p.load), proctest.Build(sources, "test/compat/linearload", p.linearLoad))
}

func TestMain(m *testing.M) {
	var err error
	if buildDir, err = os.MkdirTemp("", "starling-compat-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	if err := errors.Join(proctest.RemoveBinary(), os.RemoveAll(buildDir)); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}
