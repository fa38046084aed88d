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

// root is the module root, relative to this package.
const root = "../.."

// programs are the binaries of one version.
type programs struct {
	starling string
	// load and linearLoad are the paths of the workload programs, built with this version's client
	// library. linearLoad is empty if the version has no linearizable buckets.
	load, linearLoad string
}

// buildDir holds all programs and sources. TestMain removes it.
var buildDir string

// builds maps each release to a function that builds it once and caches the result.
var builds = func() map[release.Release]func() (programs, error) {
	all := make(map[release.Release]func() (programs, error))
	for _, r := range release.All {
		all[r] = sync.OnceValues(func() (programs, error) { return buildRelease(r) })
	}
	return all
}()

var buildCurrent = sync.OnceValues(func() (programs, error) {
	starling, err := proctest.Binary()
	if err != nil {
		return programs{}, err
	}
	return buildLoads(programs{starling: starling}, "", buildDir, true)
})

// earlierRelease returns the programs of a release.
func earlierRelease(t *testing.T, r release.Release) programs {
	t.Helper()
	r.RequireCommit(t, root)
	p, err := builds[r]()
	if err != nil {
		t.Fatalf("release %s: %v", r.Name, err)
	}
	return p
}

func buildRelease(r release.Release) (programs, error) {
	dir := filepath.Join(buildDir, r.Name)
	sources := filepath.Join(dir, "sources")
	p := programs{starling: filepath.Join(dir, "starling")}
	if err := proctest.StatSources(); err != nil {
		return p, err
	}
	// Use this tree's workload sources, because this tree must parse the histories that they write.
	if err := r.Export(root, sources, "test/history", "test/workload", "test/lines", "test/compat"); err != nil {
		return p, err
	}
	if err := proctest.Build(sources, "cmd/starling", p.starling); err != nil {
		return p, err
	}
	p, err := buildLoads(p, sources, dir, r.Linear)
	if err != nil {
		return p, fmt.Errorf("a load may use only the API of the release: %w", err)
	}
	return p, nil
}

// buildLoads builds the workload commands from sources into dir, and adds them to p.
func buildLoads(p programs, sources, dir string, linear bool) (programs, error) {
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
