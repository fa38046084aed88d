//go:build unix

package chaos

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// requireEngine skips the test if this machine has no container engine, and fails it if the engine hangs.
func requireEngine(t *testing.T) {
	t.Helper()
	if err := CheckContainerEngine(t.Context()); errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	} else if err != nil {
		t.Skip(err)
	}
}

// fakeEngine puts a docker without the compose plugin in PATH, and a docker-compose that runs script.
func fakeEngine(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	for name, body := range map[string]string{"docker": `[ "$1" = version ]`, "docker-compose": script} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+body+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
}

// On a busy machine, docker-compose can take many seconds to start.
func TestSlowEngineIsFound(t *testing.T) {
	long.Test(t)
	fakeEngine(t, "exec sleep 11")
	if err := CheckContainerEngine(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestHungEngineDiffersFromMissingOne(t *testing.T) {
	fakeEngine(t, "exit 1")
	if err := CheckContainerEngine(t.Context()); err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("without compose: got %v, want an error other than a timeout", err)
	}
	fakeEngine(t, "exec sleep 60")
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := CheckContainerEngine(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("with a compose that hangs: got %v, want a timeout", err)
	}
}
