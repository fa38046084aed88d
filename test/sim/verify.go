package sim

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/history"
)

// overflowMessage identifies a spool overflow in the reports of verify and restore.
const overflowMessage = "spool overflowed"

// verifyArchive checks that the intact archive is complete, except that a full disk may overflow a
// node's spool. If a spool overflowed, it returns the restorable times of each bucket by name, and
// otherwise nil.
func (r *run) verifyArchive() (restorable map[string]archive.Spans) {
	report, err := verifyStore(r.c.archive, newSeededReader(r.plan.rng("verify")))
	if err != nil {
		r.addViolation("verify the archive: %v", err)
		return nil
	}
	diskFull := r.plan.mayFillDisks()
	for _, p := range report.Problems {
		r.trace.add(clientHost, "verify: %s", p.Description)
		switch {
		case strings.Contains(p.Description, "has not been taken yet"): // faults can delay full backups
		case diskFull && strings.Contains(p.Description, overflowMessage):
			restorable = make(map[string]archive.Spans)
			for _, b := range report.Buckets {
				restorable[b.Name] = b.RestorableTimes
			}
		default:
			r.addViolation("verify the archive: %s", p.Description)
		}
	}
	return restorable
}

// verifyStore reads all objects of an archive that holds one cluster.
func verifyStore(backend *memarchive.Backend, rand *seededReader) (*maintenance.Report, error) {
	ctx := context.Background()
	a, err := maintenance.Open(ctx, maintenance.Options{
		Store: backend.Store(), Key: archive.Key{7}, Now: time.Now, Rand: rand, ParseMetadata: backup.SummarizeMetadata,
	})
	if err != nil {
		return nil, err
	}
	clusters, err := a.Clusters(ctx)
	if err != nil || len(clusters) == 0 {
		return new(maintenance.Report), err
	}
	return a.Verify(ctx, clusters[0], 1)
}

// archivedWrites maps the dot of each version in the log objects and full backups of an archive to
// the write that created the version.
func archivedWrites(backend *memarchive.Backend) (map[causal.Dot]history.WriteID, error) {
	writes := map[causal.Dot]history.WriteID{}
	err := forEachArchivedState(backend, func(_ []byte, state causal.State) {
		for _, v := range state.Versions {
			writes[v.Dot] = history.IDOf(v.RequestID)
		}
	})
	return writes, err
}

// forEachArchivedState visits the item states in all log objects and full backups of an archive.
func forEachArchivedState(backend *memarchive.Backend, visit func(key []byte, s causal.State)) error {
	backend = backend.Clone() // nodes keep uploading and merging objects
	for _, path := range backend.Names() {
		_, name, _ := strings.Cut(path, "/") // the first element is the cluster's folder
		if _, ok := archive.ParseName(name); !ok {
			continue
		}
		o, err := archive.Key{7}.Open(name, func(from, size int64) (io.ReadCloser, error) {
			return backend.Read(context.Background(), path, from, size)
		})
		if err != nil {
			return err
		}
		for item, err := range o.Items(0, o.NumBlocks()) {
			if err != nil {
				return err
			}
			state, err := causal.DecodeState(item.State)
			if err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
			visit(item.Key, state)
		}
	}
	return nil
}
