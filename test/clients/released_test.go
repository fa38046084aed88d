//go:build unix

package clients

import (
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
)

// TestReleasedLibraries runs the scenarios with the libraries of the latest release, against current nodes.
func TestReleasedLibraries(t *testing.T) {
	long.Test(t)
	t.Parallel() // with TestScenarios, because both mostly wait
	release.Latest(t, func(t *testing.T, r release.Release) {
		r.RequireCommit(t, root)
		sources := filepath.Join(t.TempDir(), "sources")
		must(t, r.Export(root, sources, "clients"))
		c := startCluster(t)
		eachLibraryIn(t, sources, func(t *testing.T, d *driver) {
			d.release = r
			c.runScenarios(t, d)
		})
	})
}
