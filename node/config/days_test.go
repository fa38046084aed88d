package config

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestDaysInEnvironmentAndFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "starling.yaml")
	if err := os.WriteFile(file, []byte("name: a\ndir: d\nscrub-interval: 14d\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := Load(nil, []string{"STARLING_FULL_BACKUP_INTERVAL=1d12h"}, file)
	if err != nil || c.ScrubInterval != 14*24*time.Hour || c.BaseInterval != 36*time.Hour {
		t.Errorf("scrub-interval %v, full-backup-interval %v, error %v", c.ScrubInterval, c.BaseInterval, err)
	}
}
