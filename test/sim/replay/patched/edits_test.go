package patched

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/sim/overlay"
)

func findToolchain(t *testing.T) overlay.Toolchain {
	tools, err := overlay.FindToolchain()
	if err != nil {
		t.Fatal(err)
	}
	return tools
}

func TestEditsFitThisModule(t *testing.T) {
	if err := patchModule(findToolchain(t).ModuleRoot(), overlay.Files{}); err != nil {
		t.Error(err)
	}
}

func TestEditsFitTheVerifiedRelease(t *testing.T) {
	tools := findToolchain(t)
	tools.ModuleCache = t.TempDir() // the anchors must match wherever the toolchain is
	if _, err := patchStandardLibrary(tools); err != nil && tools.Version == verifiedRelease {
		t.Error(err)
	} else if err != nil {
		t.Skipf("the simulation cannot replay: %v", err)
	}
}

func TestOtherToolchainsAreNotPatched(t *testing.T) {
	changed := t.TempDir()
	first := filepath.Join(changed, "src", standardLibraryEdits[0].File)
	if err := os.MkdirAll(filepath.Dir(first), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(first, []byte("package runtime\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, tools := range map[string]overlay.Toolchain{
		"not for go1.99.0":  {Version: "go1.99.0", Root: findToolchain(t).Root, ModuleCache: t.TempDir()},
		"has 0 occurrences": {Version: verifiedRelease, Root: changed, ModuleCache: t.TempDir()},
		"module cache":      {Version: verifiedRelease, Root: changed, ModuleCache: filepath.Dir(changed)},
	} {
		if _, err := patchStandardLibrary(tools); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
