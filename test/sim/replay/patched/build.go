// Package patched builds test binaries with the patch of the Go runtime that package replay needs. The
// files in testdata are added to the standard library, and the edits call them.
//
// To support a new Go release, update the anchors and verifiedRelease, and run the long tests of package
// replay and TestEachFamilyReplays of package sim.
package patched

import (
	"fmt"
	"maps"
	"path/filepath"

	"github.com/starling-db/starling/test/sim/overlay"
)

const replayDir = "test/sim/replay"

// Binary is a test binary that Build has made.
type Binary struct {
	Path string
	// Unavailable is the reason why the binary cannot replay, or nil if it can.
	Unavailable error
}

// Build compiles the tests of a package into dir, with the given edits and the runtime patch. If the patch
// does not fit the toolchain, the binary has only the edits.
func Build(tools overlay.Toolchain, pkg, dir string, edits overlay.Files) (Binary, error) {
	files, unavailable := patchStandardLibrary(tools)
	if unavailable != nil {
		return BuildOrdinary(tools, pkg, dir, edits, unavailable)
	}
	maps.Copy(files, edits)
	if err := patchModule(tools.ModuleRoot(), files); err != nil {
		return Binary{}, err
	}
	path, err := build(tools, pkg, dir, files, "")
	if err != nil && tools.Version != verifiedRelease { // the anchors match, but the code around them differs
		return BuildOrdinary(tools, pkg, dir, edits, err)
	}
	return Binary{Path: path}, err
}

// BuildOrdinary is like Build without the runtime patch. The binary reports why it cannot replay.
func BuildOrdinary(tools overlay.Toolchain, pkg, dir string, edits overlay.Files, why error) (Binary, error) {
	path, err := build(tools, pkg, dir, edits, why.Error())
	return Binary{path, why}, err
}

func build(tools overlay.Toolchain, pkg, dir string, edits overlay.Files, unavailable string) (string, error) {
	files := overlay.Files{
		filepath.Join(tools.ModuleRoot(), replayDir, "rebuilt.go"): fmt.Sprintf(
			"package replay\n\nfunc init() { isRebuilt, unavailable = true, %q }\n", unavailable),
	}
	maps.Copy(files, edits)
	return files.BuildTests(pkg, dir)
}
