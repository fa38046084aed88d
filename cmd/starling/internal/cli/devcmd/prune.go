package devcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/backupcmd"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// retentionDays is how many days of backups the default archive retains.
	retentionDays = 2
	pruneInterval = time.Hour
)

// startPruning starts a goroutine that prunes an archive immediately and then every pruneInterval.
// The returned function cancels the goroutine and waits for it to exit.
func startPruning(ctx context.Context, setup backupcmd.ArchiveSetup, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ok := true; ok; ok = workers.Sleep(ctx, pruneInterval) {
			if err := pruneArchive(ctx, setup); err != nil && ctx.Err() == nil {
				log.Warn("failed to prune the backup archive", "err", err)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func pruneArchive(ctx context.Context, setup backupcmd.ArchiveSetup) error {
	text, err := os.ReadFile(setup.KeyFile)
	if err != nil {
		return err
	}
	o := maintenance.Options{Now: time.Now, Rand: rand.Reader, ParseMetadata: backup.SummarizeMetadata}
	if o.Key, err = archive.ParseKey(text); err != nil {
		return err
	}
	if o.Store, err = store.Open(setup.Location, store.Options{}); err != nil {
		return err
	}
	a, err := maintenance.Open(ctx, o)
	if err != nil {
		return err
	}
	clusters, errs := a.Clusters(ctx)
	for _, cluster := range clusters {
		plan, err := a.PlanPrune(ctx, cluster, retentionDays*24*time.Hour)
		if err == nil {
			_, err = plan.Apply(ctx)
		}
		errs = errors.Join(errs, err)
	}
	return errs
}
