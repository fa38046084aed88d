package lint

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestBuildsForOtherArchitectures compiles and links the binary, which includes the client. Unlike
// crossvet, it also covers assembly, the function bodies of dependencies and the linker's checks.
func TestBuildsForOtherArchitectures(t *testing.T) {
	long.Test(t)
	for _, arch := range []string{"386", "arm", "arm64"} {
		t.Run(arch, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "go", "build", "-o", filepath.Join(t.TempDir(), "starling"),
				"../../cmd/starling")
			cmd.Env = append(cmd.Environ(), "GOOS=linux", "GOARCH="+arch, "CGO_ENABLED=0")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

// TestWith32BitInt runs the tests of the packages that decode and compute the ring, versions and
// anti-entropy messages as 386 binaries, because overflows of int do not show at compile time.
func TestWith32BitInt(t *testing.T) {
	long.Test(t)
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		t.Skip("386 binaries run only on linux/amd64")
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-short", "./causal", "./ring", "./antientropy")
	cmd.Dir = "../.."
	cmd.Env = append(cmd.Environ(), "GOARCH=386", "CGO_ENABLED=0")
	out, err := cmd.CombinedOutput()
	if bytes.Contains(out, []byte("exec format error")) {
		t.Skip("this kernel does not run 386 binaries")
	}
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
