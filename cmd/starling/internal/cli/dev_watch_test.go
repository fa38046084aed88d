package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// TestDevWatch checks that the change feed works by default, after a restart, and after a change of
// archive.
func TestDevWatch(t *testing.T) {
	long.Test(t)
	dir, other := filepath.Join(t.TempDir(), "dev"), t.TempDir()
	switchWarning := regexp.MustCompile(`.* level=WARN msg="the archive was changed;.*\n`)
	for i, archive := range []string{"", "", other, "", "off", ""} {
		d := startDev(t, "--dir", dir, "--nodes", "1", "--archive="+archive)
		var want error
		if archive == "off" {
			want = client.ErrArchive
		}
		if err := watchOwnWrite(t.Context(), d.addr, fmt.Sprint("key", i)); !errors.Is(err, want) {
			t.Errorf("run %d: got %v, want %v", i, err, want)
		}
		stderr := d.stop()
		if i >= 2 { // the node's check runs once per second, so it may notice a change only in a later run
			stderr = switchWarning.ReplaceAllString(stderr, "")
		}
		if i == 3 { // the run that omits the other archive
			if !strings.Contains(stderr, "The previous run used "+other) {
				t.Errorf("run %d: the change of archive was not reported: %s", i, stderr)
			}
		} else if stderr != "" {
			t.Errorf("run %d: unexpected output: %s", i, stderr)
		}
	}
}

// TestDevWithoutBackups checks that disabled backups stay disabled, and that the cluster starts even if
// its default archive is unusable.
func TestDevWithoutBackups(t *testing.T) {
	long.Test(t)
	dir := t.TempDir()
	d := startDev(t, "--dir", dir, "--nodes", "1")
	c, err := client.Open(t.Context(), []string{d.addr})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(c.SetArchiving(t.Context(), false), c.Close()); err != nil {
		t.Fatal(err)
	}
	d.stop()
	d = startDev(t, "--dir", dir)
	if err := watchOwnWrite(t.Context(), d.addr, "key"); !errors.Is(err, client.ErrArchive) {
		t.Errorf("after a restart: got %v, want %v", err, client.ErrArchive)
	}
	d.stop()
	if err := os.Remove(filepath.Join(dir, "backups", "key")); err != nil {
		t.Fatal(err)
	}
	if stderr := startDev(t, "--dir", dir).stop(); !strings.Contains(stderr, "Failed to open the backup archive") {
		t.Errorf("no warning about the missing key: %s", stderr)
	}
}

// watchOwnWrite writes key and waits until the change feed reports it.
func watchOwnWrite(ctx context.Context, addr, key string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c, err := client.Open(ctx, []string{addr})
	if err != nil {
		return err
	}
	defer c.Close()
	for changes, err := range c.Watch(ctx, "default", client.WatchOptions{Prefix: []byte(key)}) {
		if err != nil || len(changes.Events) > 0 {
			return err
		}
		if _, err := c.Set(ctx, "default", client.NewKey(key, ""), nil); err != nil {
			return err
		}
	}
	return errors.New("the change feed ended without an error")
}
