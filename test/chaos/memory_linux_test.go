package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// TestPeakMemoryStaysWithinLimit runs a scenario of TestMemoryLimit without a container engine or
// privileges. The test enforces the limit in place of the kernel.
func TestPeakMemoryStaysWithinLimit(t *testing.T) {
	long.Test(t)
	const limitMiB = 1024
	cluster, err := spawn.NewCluster(spawn.Options{
		Nodes: 1, Name: "memory", Binary: buildWithMemoryLimit(t, limitMiB<<20), Dir: t.TempDir(),
	})
	if err != nil {
		t.Fatal(err)
	}
	server := cluster.Servers[0]
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Kill)
	ctx, cancel := context.WithTimeout(t.Context(), composeStepTimeout)
	defer cancel()
	if err := retryUntilDone(ctx, func() error { return probe.Ready(ctx, server.Addrs) }); err != nil {
		t.Fatalf("the node is not ready: %v\n%s", err, server.Tail(20))
	}

	var peakMiB int
	scenario := memoryScenario{connect: connectUnary}
	scenario.run(t, []memoryLimitedNode{{addrs: server.Addrs}}, func() {
		var running bool
		peakMiB, running = peakResidentMiB(strconv.Itoa(server.PID()))
		if !running {
			t.Fatalf("the node has stopped:\n%s", server.Tail(20))
		}
		if peakMiB > limitMiB {
			t.Fatalf("the peak resident memory is %d MiB, want at most %d MiB", peakMiB, limitMiB)
		}
	})
	t.Logf("peak resident memory: %d MiB", peakMiB)
}

// buildWithMemoryLimit builds a server that uses limitBytes instead of the limit of its cgroup, and
// returns the path of the binary.
func buildWithMemoryLimit(t *testing.T, limitBytes int) string {
	const source, anchor = "../../cmd/starling/internal/cli/servercmd/server.go", "sysmem.Read().Cgroup"
	if err := proctest.StatSources(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(source)
	if err != nil {
		t.Fatal(err)
	}
	before, after, found := strings.Cut(string(text), anchor)
	if !found {
		t.Fatalf("%s does not contain %q", source, anchor)
	}
	text = fmt.Appendf(nil, "%ssysmem.Limit{Bytes: %d}%s", before, limitBytes, after)

	dir := t.TempDir()
	patched := filepath.Join(dir, "server.go")
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{source: patched}})
	if err != nil {
		t.Fatal(err)
	}
	overlayFile := filepath.Join(dir, "overlay.json")
	if err := errors.Join(os.WriteFile(patched, text, 0o600), os.WriteFile(overlayFile, overlay, 0o600)); err != nil {
		t.Fatal(err)
	}
	binary := filepath.Join(dir, "starling")
	_, err = runCommand(nil, nil, "go", "build", "-overlay", overlayFile, "-o", binary, "../../cmd/starling")
	if err != nil {
		t.Fatal(err)
	}
	return binary
}
