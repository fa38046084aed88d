package lint

import (
	"bytes"
	"os"
	"os/exec"
	"testing"
)

// TestImportersDoNotCompilePebble guards the rule in storage/engine_handles.go, which shortens the
// time to compile the packages above storage.
func TestImportersDoNotCompilePebble(t *testing.T) {
	path, err := exec.CommandContext(t.Context(), "go", "list", "-export", "-f", "{{.Export}}", "../../node/cluster").Output()
	if err != nil {
		t.Fatal(err)
	}
	object, err := os.ReadFile(string(bytes.TrimSpace(path)))
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(object, []byte("github.com/cockroachdb/swiss.Map[")) {
		t.Error("an importer of storage instantiates Pebble's generic types: a field or a method signature that " +
			"storage.Store reaches mentions Pebble's database, batch, snapshot or iterator")
	}
}
