//go:build unix

package probe

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// AwaitReady must return as soon as a server exits, and both its error and CrashReport must include
// the panic from the server's log.
func TestAwaitReportsCrash(t *testing.T) {
	dir := t.TempDir()
	binary := filepath.Join(dir, "server")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\necho; echo 'panic: at the disco'; exit 3"), 0o700); err != nil {
		t.Fatal(err)
	}
	c, err := spawn.NewCluster(spawn.Options{Nodes: 2, Name: "crashed", Binary: binary, Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range c.Servers {
		if err := s.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Kill)
	}
	if err := AwaitReady(t.Context(), c.Servers); err == nil ||
		!strings.Contains(err.Error(), "has ended; its log ends:\npanic: at the disco") {
		t.Error(err)
	}
	for _, s := range c.Servers {
		<-s.Exited()
		if crash := CrashReport(s); crash != "panic: at the disco\n" {
			t.Errorf("%q", crash)
		}
	}
}
