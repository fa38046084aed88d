//go:build unix

package proctest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/spawn"
	"github.com/starling-db/starling/test/long"
)

// shellBlocks returns the contents of each sh code block in a documentation page.
func shellBlocks(t *testing.T, page string) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", page))
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```$").FindAllStringSubmatch(string(text), -1) {
		blocks = append(blocks, block[1])
	}
	return blocks
}

// commandsTestedElsewhere lists the README commands that other tests cover, or that run the tests.
var commandsTestedElsewhere = []string{
	"go run ./cmd/starling tour\n",                             // cmd/starling/internal/cli: TestTour
	"docker compose -f deploy/docker-compose.yml up --build\n", // test/chaos: TestShippedCluster
	"./scripts/test\n",
}

// TestReadme starts the README's cluster and runs its client commands against it.
func TestReadme(t *testing.T) {
	long.Test(t)
	const starling = "go run ./cmd/starling "
	blocks := slices.DeleteFunc(shellBlocks(t, "README.md"), func(block string) bool {
		return slices.Contains(commandsTestedElsewhere, block)
	})
	if len(blocks) != 4 || blocks[0] != starling+"dev\n" {
		t.Fatalf("want dev and three blocks of client commands, got %q", blocks)
	}
	run := startDevShell(t)
	for i, want := range []string{
		`^stored on .*\nhello$`, `^stored on 3 replicas\nblue$`, `"acknowledged".*\n2 apples$`,
	} {
		script := strings.ReplaceAll(blocks[1+i], starling, "starling ")
		if out := run(script); !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%sprinted %q, want %s", script, out, want)
		}
	}
}

// TestQuickStart starts the cluster of docs/start/quickstart.md and runs the page's other commands
// against it.
func TestQuickStart(t *testing.T) {
	long.Test(t)
	const start = "go install ./cmd/starling\nstarling dev\n"
	blocks := shellBlocks(t, "docs/start/quickstart.md")
	if len(blocks) < 2 || blocks[0] != start {
		t.Fatalf("want %q followed by client commands, got %q", start, blocks)
	}
	out := startDevShell(t)(strings.Join(blocks[1:], ""))
	// Count occurrences instead of checking their order, which varies because stdout is buffered.
	// The value appears twice, once for each get.
	for want, times := range map[string]int{"3 replicas": 1, "2 apples": 2, "2 of 2 required": 1} {
		if got := strings.Count(out, want); got != times {
			t.Errorf("%q appears %d times, want %d, in:\n%s", want, got, times, out)
		}
	}
}

// TestHTTPAPIPage runs the commands of docs/develop/http-api.md.
func TestHTTPAPIPage(t *testing.T) {
	long.Test(t)
	script := strings.Join(shellBlocks(t, "docs/develop/http-api.md"), "")
	if out := startDevShell(t)(script); strings.Count(out, "2 apples") != 2 {
		t.Errorf("want the value from both reads, got:\n%s", out)
	}
}

var devAPIAddrPattern = regexp.MustCompile(`HTTP API: http://([0-9.:]+)/`)

// startDevShell starts `starling dev` and returns a function that runs a shell script against it.
// When the test ends, the cluster must shut down cleanly.
func startDevShell(t *testing.T) (run func(script string) (output string)) {
	t.Helper()
	binary, err := Binary()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	t.Chdir(dir) // dev stores its data in the working directory
	dev := &spawn.Process{
		Name: "dev", Binary: binary, Args: []string{"dev"}, Env: spawn.ServerEnviron(),
		LogFile: filepath.Join(dir, "log"),
	}
	t.Cleanup(dev.Kill)
	for taken := true; taken; taken = exitedOnPortConflict(t, dev) {
		if err := dev.Start(); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if err := dev.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
		if code, err := dev.Wait(WaitTimeout); err != nil || code != 0 {
			t.Errorf("dev exited with code %d, %v: %s", code, err, dev.ReadLog())
		}
	})
	return func(script string) string {
		t.Helper()
		script = strings.ReplaceAll(script, "127.0.0.1:7404", devAPIAddrPattern.FindStringSubmatch(dev.ReadLog())[1])
		script = strings.ReplaceAll(script, "curl ", "curl -fsS --noproxy '*' ")
		cmd := exec.CommandContext(t.Context(), "bash", "-e", "-c", `starling() { "$0" "$@"; }; `+script, binary)
		cmd.Env = append(spawn.ServerEnviron(),
			"STARLING_ADDR="+devFirstAddrPattern.FindStringSubmatch(dev.ReadLog())[1])
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return string(out)
	}
}

// TestTourPage runs all commands of docs/start/tour.md in one shell.
func TestTourPage(t *testing.T) {
	long.Test(t)
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	script := "trap 'kill -9 $(cat data/*.pid) 2>/dev/null' EXIT\n" + strings.Join(shellBlocks(t, "docs/start/tour.md"), "")
	binary, err := Binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range [][2]string{
		{"go build -o starling ./cmd/starling", "ln -s " + binary + " starling"},
		{"127.0.0.1:95", "127.0.0.1:" + freePortPrefix(t)},
		{" cmd/starling/", " " + root + "/cmd/starling/"},
	} {
		if !strings.Contains(script, change[0]) {
			t.Fatalf("the tour has no %q", change[0])
		}
		script = strings.ReplaceAll(script, change[0], change[1])
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%v", err)
	}
	rest := string(out)
	for _, want := range []string{
		"ready", "stored on", "hello", "3 of 3 required answers", "The item now has 2 concurrent versions", "Imported 193 rows", "GREEK SMALL LETTER BETA",
		"ROLE", "QUORUM_UNAVAILABLE", "dead for", "HOLDER", "no hints", "still here", "staged: n6 joins", "The ring is at epoch 2",
	} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("%q is missing, or not in its place, in:\n%s", want, out)
		}
	}
}

// freePortPrefix finds free ports for six nodes and returns their common prefix, without the last two
// digits. It listens on the block's last port until the test ends, so that a concurrent test run
// picks another block.
func freePortPrefix(t *testing.T) string {
	t.Helper()
next:
	for block := 100; block < 300; block++ {
		lock, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d99", block))
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = lock.Close() })
		for port := range 60 {
			l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d%02d", block, port))
			if err != nil {
				continue next
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}
		return fmt.Sprint(block)
	}
	t.Fatal("no free ports")
	return ""
}
