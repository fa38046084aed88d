package history

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// A cold object is in a storage class that cannot be read directly. Only a read reveals that,
// because a retrieved object keeps its class in listings. A cold object counts as damaged, so
// that readers fall back to other objects or report a gap. The exceptions are in this file.

// maxColdFullBackups is the number of cold objects after which the search for a full backup ends.
// The older ones are almost certainly cold too, and each costs a request.
const maxColdFullBackups = 256

// IsCold reports whether err is the *archive.DamagedError of an object in cold storage.
func IsCold(err error) bool { return errors.Is(err, archive.ErrCold) }

// reportingCold makes read return an *archive.DamagedError if the named object is cold.
func reportingCold(name string, read archive.ReadFunc) archive.ReadFunc {
	return func(from, size int64) (io.ReadCloser, error) {
		r, err := read(from, size)
		if errors.Is(err, store.ErrCold) {
			err = &archive.DamagedError{Name: name, Err: archive.ErrCold}
		}
		return r, err
	}
}

// checkKeyWithoutMarker checks the key against each cluster's newest metadata or log object. It returns
// cause if those are cold too.
func checkKeyWithoutMarker(ctx context.Context, s *store.Store, k archive.Key, cause error) error {
	folders, err := ListClusterFolders(ctx, s)
	if err != nil {
		return err
	}
	for _, prefix := range []string{archive.MetadataPrefix, string(archive.KindLog) + "/"} {
		for _, folder := range folders {
			switch err := authenticateNewest(ctx, s.Sub(folder), k, prefix); {
			case errors.Is(err, archive.ErrDecrypt):
				cause = fmt.Errorf("%w: %w", archive.ErrWrongKey, err)
			case !isDamaged(err) && !errors.Is(err, store.ErrNotFound):
				return err
			}
		}
	}
	return cause
}

// authenticateNewest opens the newest metadata or log object with the given prefix.
func authenticateNewest(ctx context.Context, s *store.Store, k archive.Key, prefix string) error {
	newest, end := "", causal.HLC(0)
	for entry, err := range s.List(ctx, prefix, "") {
		if err != nil {
			return err
		}
		if _, ok := archive.ParseMetadataName(entry.Name); ok {
			newest = entry.Name // these names sort by time
		} else if n, ok := archive.ParseName(entry.Name); ok && n.End > end {
			newest, end = entry.Name, n.End
		}
	}
	if newest == "" {
		return store.ErrNotFound
	}
	_, err := Open(ctx, s, k, newest)
	return err
}

// isLost reports whether an object is known to be corrupt or deleted. The sample of headers replaces
// such an object by its neighbor. It does without the header of a cold object instead, because the
// search for a readable neighbor would request most of the log.
func (h *History) isLost(n archive.Name) bool {
	err := h.damageByObject[n]
	return err != nil && !IsCold(err)
}

// coldLookaheadGaps returns the cold objects that may list rejected writes of a linearizable bucket.
// A restore tolerates the loss of such objects, but these can be retrieved.
func (c *ConsistentCut) coldLookaheadGaps() []Gap {
	if !c.bucket.Linearizable {
		return nil
	}
	return slices.DeleteFunc(c.history.LookaheadGaps(c.at), func(g Gap) bool { return !g.IsCold || g.Span.From < c.at })
}

// probeColdLog opens the first object that c replays of each node's log, if the archive has cold
// objects. That object is the most likely to be cold, so a restore usually fails before it starts.
func (c *ConsistentCut) probeColdLog(ctx context.Context) error {
	h := c.history
	if !slices.ContainsFunc(slices.Collect(maps.Values(h.damageByObject)), IsCold) {
		return nil
	}
	var cold error
	for _, l := range h.nodeLogs {
		i := slices.IndexFunc(l.names, c.replays)
		if i < 0 || h.sampledHeaders[l.names[i]] != nil || h.damageByObject[l.names[i]] != nil {
			continue
		}
		if _, err := h.fetchLogHeader(ctx, l.names[i]); IsCold(err) { // reading the cut reports other errors
			cold, _ = err, c.damagedObjects.recordIfDamaged(err)
		}
	}
	return cold
}
