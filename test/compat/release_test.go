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
	// library. linearLoad is empty if the version has no linearizable buckets.
	load, linearLoad string
}

// buildDir holds all programs and sources. TestMain removes it.
var buildDir string

// releaseBuilder has functions that build the programs of a release once and cache the result.
type releaseBuilder struct {
	loads, all func() (binaries, error)
}

var releaseBuilders = func() map[release.Release]releaseBuilder {
	builders := make(map[release.Release]releaseBuilder)
	for _, r := range release.All {
		loads := sync.OnceValues(func() (binaries, error) { return buildReleaseLoads(r) })
		all := sync.OnceValues(func() (binaries, error) {
			p, err := loads()
			if err != nil {
				return p, err
			}
			p.starling = filepath.Join(buildDir, r.Name, "starling")
			return p, proctest.Build(sourcesDir(r), "cmd/starling", p.starling)
		})
		builders[r] = releaseBuilder{loads: loads, all: all}
	}
	return builders
}()

var buildCurrent = sync.OnceValues(func() (binaries, error) {
	starling, err := proctest.Binary()
	if err != nil {
		return binaries{}, err
	}
	return buildLoads(binaries{starling: starling}, "", buildDir, true)
})

// earlierRelease returns the programs of a release.
func earlierRelease(t *testing.T, r release.Release) binaries {
	t.Helper()
	return mustBuild(t, r, releaseBuilders[r].all)
}

// earlierLoads returns only the workload programs of a release, which build much faster than its server.
func earlierLoads(t *testing.T, r release.Release) binaries {
	t.Helper()
	return mustBuild(t, r, releaseBuilders[r].loads)
}

func mustBuild(t *testing.T, r release.Release, build func() (binaries, error)) binaries {
	t.Helper()
	r.RequireCommit(t, moduleRoot)
	p, err := build()
	if err != nil {
		t.Fatalf("release %s: %v", r.Name, err)
	}
	return p
}

func sourcesDir(r release.Release) string { return filepath.Join(buildDir, r.Name, "sources") }

// buildReleaseLoads exports the sources of a release, and builds the workloads with its client library.
func buildReleaseLoads(r release.Release) (binaries, error) {
	if err := proctest.StatSources(); err != nil {
		return binaries{}, err
	}
	// Use this tree's workload sources, because this tree must parse the histories that they write.
	if err := r.ExportSources(moduleRoot, sourcesDir(r), "test/history",
		"test/workload", "test/lines", "test/compat"); err != nil {
		return binaries{}, err
	}
	p, err := buildLoads(binaries{}, sourcesDir(r), filepath.Join(buildDir, r.Name), r.HasLinearizable)
	if err != nil {
		return p, fmt.Errorf("a load may use only the API of the release: %w", err)
	}
	return p, nil
}

// buildLoads builds the workload commands from sources into dir, and adds them to p.
func buildLoads(p binaries, sources, dir string, linear bool) (binaries, error) {
	p.load = filepath.Join(dir, "load")
	if err := proctest.Build(sources, "test/compat/load", p.load); err != nil || !linear {
		return p, err
	}
	p.linearLoad = filepath.Join(dir, "linearload")
	return p, proctest.Build(sources, "test/compat/linearload", p.linearLoad)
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
