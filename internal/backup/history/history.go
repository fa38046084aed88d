// Package history reads a cluster's backup archive and reconstructs buckets at a point in time.
//
// A History is a listing of the archive plus a sample of its log headers. From these it derives the
// frontier, up to which all writes were archived, and any Gaps of missing or damaged objects. A cut
// is a consistent snapshot of one bucket: for each token range, it reads the newest usable full
// backup and replays the log after that backup's low watermark.
//
// The archive has no catalog, so completeness is inferred from object names, peers' log headers and
// coverage notes (see archive.CoveragePrefix). Planning a cut that needs a missing part fails,
// unless the caller uses PlanPartialCut.
package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// History is a view of one cluster's archive as of the time when it was listed.
type History struct {
	store *store.Store
	key   archive.Key
	// listedLogs holds all log objects. logs holds the subset that selectLogs has chosen for
	// reading, without redundant objects. Both are sorted by CompareLogs.
	listedLogs, logs []archive.Name
	fullBackups      []archive.Name         // sorted by CompareFullBackups
	metadataNames    []archive.MetadataName // cluster metadata objects, oldest first
	completeLogSpans archive.Spans          // time ranges whose log is complete
	switches         []archive.Switch       // periods in which nodes used other archives

	nodeLogs        []nodeLog    // the log objects in logs, grouped by node
	processEndTimes []causal.HLC // end time of each server process's log, in ascending order
	downtimes       []downtime   // periods before restarts in which a node seems to have uploaded nothing
	// sampledHeaders holds the log headers that were read to check the archive for gaps. Each
	// header's Segments list is cut down to its first entries (see initialSegments).
	sampledHeaders map[archive.Name]*archive.LogHeader
	cache          *readCache
	evidence       *headerEvidence // facts from log headers that reveal missing objects
	// damageByObject holds the read errors of two kinds of objects: corrupt or cold objects, and log
	// objects that were deleted after the archive was listed.
	damageByObject map[archive.Name]error
	// logsAfterListing holds the log objects that the first listing of the archive missed because
	// they were written later. See relistLaggingLogs.
	logsAfterListing map[archive.Name]bool
	// coverageGaps is normally empty. If an object that records which parts of the log are complete
	// is damaged (see archive.CoveragePrefix), no part of the log can be trusted. coverageGaps then
	// holds one gap that spans all time.
	coverageGaps []Gap

	// listing has the sizes of the log objects, and the ranges that were skipped. It is empty after FromListing.
	listing logListing
	// If the listing skips objects, the view answers only for period, and samples only the headers of objects
	// that end from sampledFrom on. widest is the last result of Covering.
	period      archive.Span
	sampledFrom causal.HLC
	widest      *atomic.Pointer[History]

	// Frontier is the last segment boundary up to which the nodes had archived all acknowledged
	// writes. Objects from before that time may have been lost since; see Gaps.
	Frontier causal.HLC
}

// Read lists all of a cluster's folder and reads a sample of its log headers. Its cost grows with the age of the
// archive, unlike that of ReadLatest.
func Read(ctx context.Context, s *store.Store, k archive.Key) (*History, error) {
	h := &History{store: s, key: k}
	return h, h.read(ctx, func() (l logListing, err error) {
		err = scanLogs(ctx, s, string(archive.KindLog)+"/", "", func(e logEntry) bool {
			l.entries = append(l.entries, e)
			return true
		})
		return l, err
	})
}

// read fills an empty History.
func (h *History) read(ctx context.Context, listLog func() (logListing, error)) error {
	// Objects can be copied or deleted during the listing, so read the time ranges with a complete
	// log both before and after it, and use the intersection.
	before, err := h.readCoverage(ctx)
	if err != nil {
		return err
	}
	listing, err := listLog()
	if err != nil {
		return err
	}
	if h.fullBackups, err = h.listFullBackups(ctx); err != nil {
		return err
	}
	after, err := h.readCoverage(ctx)
	if err != nil {
		return err
	}
	h.setListing(listing)
	return h.load(ctx, before.Intersect(after), nil)
}

// setListing replaces the listed log objects.
func (h *History) setListing(l logListing) {
	l.entries = slices.Clone(l.entries) // other views share them
	slices.SortFunc(l.entries, func(a, b logEntry) int { return CompareLogs(a.Name, b.Name) })
	h.listing, h.listedLogs = l, make([]archive.Name, 0, len(l.entries)+len(h.logsAfterListing))
	for _, e := range l.entries {
		h.listedLogs = append(h.listedLogs, e.Name)
	}
	h.listedLogs = slices.AppendSeq(h.listedLogs, maps.Keys(h.logsAfterListing))
	slices.SortFunc(h.listedLogs, CompareLogs)
}

// logSize returns the size of a log object, or 0 if it is unknown.
func (h *History) logSize(n archive.Name) int64 {
	i, found := slices.BinarySearchFunc(h.listing.entries, n, func(e logEntry, n archive.Name) int {
		return CompareLogs(e.Name, n)
	})
	if !found {
		return 0
	}
	return h.listing.entries[i].size
}

// readCoverage returns the time ranges whose log is complete. If an object that records these
// ranges is damaged, readCoverage records a gap that spans all time.
func (h *History) readCoverage(ctx context.Context) (archive.Spans, error) {
	spans, err := ReadCoverage(ctx, h.store, h.key)
	if !isDamaged(err) {
		return spans, err
	}
	h.coverageGaps = []Gap{{Description: err.Error(), Span: archive.AllTime[0]}}
	return archive.AllTime, nil
}

// FromListing builds a History from objects that the caller has already listed. The arguments are
// the names of the log objects and full backups, the time ranges whose log is complete, and any
// objects that are already known to be damaged.
func FromListing(
	ctx context.Context, s *store.Store, k archive.Key, names []archive.Name, retained archive.Spans,
	damaged ...*archive.DamagedError,
) (*History, error) {
	h := &History{store: s, key: k, listedLogs: make([]archive.Name, 0, len(names))}
	for _, n := range names {
		if n.Kind == archive.KindFullBackup {
			h.fullBackups = append(h.fullBackups, n)
		} else {
			h.listedLogs = append(h.listedLogs, n)
		}
	}
	slices.SortFunc(h.listedLogs, CompareLogs)
	return h, h.load(ctx, retained, damaged)
}

// load indexes the listed objects, lists the cluster metadata and samples the log headers.
func (h *History) load(ctx context.Context, retained archive.Spans, damaged []*archive.DamagedError) error {
	h.widest = new(atomic.Pointer[History])
	h.completeLogSpans, h.damageByObject = retained, make(map[archive.Name]error)
	h.sampledHeaders = make(map[archive.Name]*archive.LogHeader)
	h.cache = newReadCache()
	h.evidence = &headerEvidence{
		archivedTimes:     make(map[[16]byte]map[causal.HLC]struct{}),
		uploadTimes:       make(map[[16]byte]map[causal.HLC]causal.HLC),
		firstListedAt:     make(map[[16]byte]causal.HLC),
		metadataFirstSeen: make(map[uint64]causal.HLC),
	}
	slices.SortFunc(h.fullBackups, CompareFullBackups)
	h.markDamaged(damaged)
	switches, err := listSwitches(ctx, h.store, h.key)
	if err != nil {
		return err
	}
	h.switches = switches
	// The metadata is listed after the log, so it includes everything that the log refers to.
	for entry, err := range h.store.List(ctx, archive.MetadataPrefix, "") {
		if err != nil {
			return err
		}
		if n, ok := archive.ParseMetadataName(entry.Name); ok {
			h.metadataNames = append(h.metadataNames, n)
		}
	}
	return h.sampleHeaders(ctx)
}

// CompareLogs orders log objects by node, and then in write order.
func CompareLogs(a, b archive.Name) int {
	return cmp.Or(slices.Compare(a.Node[:], b.Node[:]), cmp.Compare(a.End, b.End),
		cmp.Compare(a.ProcessID, b.ProcessID), cmp.Compare(a.SeqNum, b.SeqNum), cmp.Compare(b.From, a.From))
}

// CompareFullBackups orders full backups by descending end time, the order in which a restore
// considers them. The order is total, so a restore's choice does not depend on which other objects
// exist.
func CompareFullBackups(a, b archive.Name) int {
	return cmp.Or(cmp.Compare(b.End, a.End), slices.Compare(a.Node[:], b.Node[:]),
		cmp.Compare(a.ProcessID, b.ProcessID), cmp.Compare(a.SeqNum, b.SeqNum), cmp.Compare(a.From, b.From))
}

func (h *History) listFullBackups(ctx context.Context) (names []archive.Name, err error) {
	for entry, err := range h.store.List(ctx, string(archive.KindFullBackup)+"/", "") {
		if err != nil {
			return nil, err
		}
		if n, ok := archive.ParseName(entry.Name); ok {
			names = append(names, n)
		}
	}
	return names, nil
}

// MetadataNames returns the names of the cluster metadata objects that a restore to the given time
// should consult, in order. The list starts with the earliest object written at or after that time,
// or else with the newest object. Older objects follow, newest first, because they can hold entries
// that were later replaced.
func (h *History) MetadataNames(_ context.Context, at causal.HLC) ([]archive.MetadataName, error) {
	names := slices.Clone(h.metadataNames)
	if len(names) == 0 {
		return nil, fmt.Errorf("%s/%s: the cluster metadata is missing: %w", h.store.Location,
			archive.MetadataPrefix, store.ErrNotFound)
	}
	i := slices.IndexFunc(names, func(n archive.MetadataName) bool { return n.At >= at })
	if i < 0 {
		i = len(names) - 1
	}
	names = names[:i+1]
	slices.Reverse(names)
	return names, nil
}

// ReadMetadata returns the encoded cluster metadata that is stored under n.
func (h *History) ReadMetadata(ctx context.Context, n archive.MetadataName) ([]byte, error) {
	o, err := h.open(ctx, n.String())
	if err != nil {
		return nil, err
	}
	return o.HeaderPayload, nil
}

// ErrNotRestorable is wrapped by the errors for a time that cannot be restored from the archive.
var ErrNotRestorable = errors.New("the archive does not cover the requested time")
