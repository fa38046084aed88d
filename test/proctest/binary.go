//go:build unix

package proctest

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// RaceEnv names the environment variable that, if set to 1, builds the server with the race
// detector. That build is slower and needs a C compiler.
const RaceEnv = "STARLING_RACE"

var cachedBuild struct {
	once sync.Once
	dir  string
	err  error
}

// Binary builds cmd/starling, once per test process, and returns the path of the binary. RemoveBinary removes it.
func Binary() (string, error) {
	cachedBuild.once.Do(func() {
		if cachedBuild.dir, cachedBuild.err = os.MkdirTemp("", "starling-proctest-"); cachedBuild.err == nil {
			cachedBuild.err = build(binaryIn(cachedBuild.dir))
		}
	})
	return binaryIn(cachedBuild.dir), cachedBuild.err
}

func binaryIn(dir string) string { return filepath.Join(dir, "starling") }

func build(path string) error {
	if err := StatSources(); err != nil {
		return fmt.Errorf("build the server: %w", err)
	}
	root, err := moduleDir()
	if err != nil {
		return err
	}
	return Build(root, "cmd/starling", path)
}

// moduleDir returns the root of the server's module, even if the test belongs to a nested module.
func moduleDir() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/starling-db/starling").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}

// Build builds a command of this module and writes the binary to path. It uses the sources in dir,
// which may belong to another release, or the current sources if dir is empty. It passes -trimpath
// so that builds in different directories share the build cache.
func Build(dir, command, path string) error {
	args, cgo := []string{"build", "-trimpath", "-o", path}, "CGO_ENABLED=0"
	if os.Getenv(RaceEnv) == "1" {
		args, cgo = append(args, "-race"), "CGO_ENABLED=1"
	}
	cmd := exec.Command("go", append(args, "github.com/starling-db/starling/"+command)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), cgo)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", command, err, out)
	}
	return nil
}

// StatSources stats every source file of the server and its image, so that changing one
// invalidates cached test results. The go command tracks the files that a test accesses, but not
// those that a child build reads.
func StatSources() error {
	root, err := moduleDir()
	if err != nil {
		return err
	}
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		dir := filepath.Dir(path)
		if err == nil && (filepath.Ext(path) == ".go" || dir == filepath.Join(root, "deploy") || dir == filepath.Join(root, "scripts")) {
			_, err = os.Stat(path)
		}
		return err
	})
}

// RemoveBinary removes the binary that Binary built. TestMain calls it after all tests.
func RemoveBinary() error {
	if cachedBuild.dir == "" {
		return nil
	}
	return os.RemoveAll(cachedBuild.dir)
}
