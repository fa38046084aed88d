package integration

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// heldFullBackups delays the uploads of full backups while isHeld is set.
type heldFullBackups struct {
	store.Backend
	isHeld *atomic.Bool
}

func (b heldFullBackups) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	for strings.Contains(name, "/base/") && b.isHeld.Load() {
		if !workers.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
	return b.Backend.Create(ctx, name, object, size)
}

func TestFirstFullBackupShowsProgress(t *testing.T) {
	var isHeld atomic.Bool
	open := func(location string, o store.Options) (*store.Store, error) {
		s, err := store.Open(location, o)
		if err != nil {
			return nil, err
		}
		return s.WithBackend(heldFullBackups{s.Backend, &isHeld}), nil
	}
	testBackupOutage(t, testcluster.Options{Nodes: 3, OpenArchive: open}, func(t *testing.T, c *backupOutage) {
		isHeld.Store(true)
		c.setArchiving(true)
		c.await("waiting for anti-entropy", func(p *pb.FullBackupProgress) bool { return p.GetUnverified() > 0 })
		c.await("copied", func(p *pb.FullBackupProgress) bool { return p.GetCopied() > 0 })
		if p := c.describeArchive(0).GetFullBackup(); p.GetWritten() > 0 || p.GetDone() {
			t.Errorf("before any upload: %v", p)
		}
		isHeld.Store(false)
		c.awaitComplete()
		if p := c.describeArchive(0).GetFullBackup(); p.GetCopied()+p.GetUnverified() > 0 {
			t.Errorf("at the end: %v", p)
		}
	})
}
