package maintenance

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// Report describes the health of one cluster's archive.
type Report struct {
	Cluster     string // cluster ID in hex
	ClusterName string
	NumObjects  int   // number of log, full backup, cluster metadata and access list objects
	Bytes       int64 // total size of those objects
	// RestorableTimes holds the times to which every bucket that existed at the time can be
	// restored. A bucket does not count while a restore fills it, but one bucket must count.
	RestorableTimes archive.Spans
	// ProvisionalTimes holds those of them at which a bucket depends on a provisional full backup.
	ProvisionalTimes archive.Spans
	// RestoringTimes holds the times that are not restorable only because restores were filling all buckets.
	RestoringTimes archive.Spans
	// LogEnds holds the end of each node's newest log object.
	LogEnds  map[[16]byte]causal.HLC
	Buckets  []BucketReport
	Problems []Problem
	// ColdObjects holds the objects that were found in cold storage, and so were not checked.
	// ColdTimes holds the times that cannot be restored without retrieving some of them.
	ColdObjects []Object
	ColdTimes   archive.Spans
}

// Problem describes a missing or damaged part of the archive.
type Problem struct {
	Description string
	// UnrestorableTimes holds the times to which at least one bucket cannot be restored because of
	// the problem.
	UnrestorableTimes archive.Spans
	// NoFullBackup is set if there is no full backup from which to restore the most recent archived
	// state. This is expected until the first full backup is complete.
	NoFullBackup bool
}

// Verify looks for missing and damaged objects. It reads the header of every object that a restore
// could use. It also reads the data of a random sample of those objects; fraction (0 to 1) is the
// size of the sample.
func (a *Archive) Verify(ctx context.Context, cluster string, fraction float64) (*Report, error) {
	sampled, err := newSampler(a.opts.Rand, fraction)
	if err != nil {
		return nil, err
	}
	view, problems, err := a.withOlderVersions(ctx, cluster)
	if err != nil {
		return nil, err
	}
	r, err := view.buildReport(ctx, cluster, sampled)
	if err == nil {
		r.Problems = append(r.Problems, problems...)
	}
	return r, err
}

// buildReport reports the restorable times and the problems of a cluster's archive. If the
// predicate sampled is nil (QuickVerify), it reads only a few log headers. Otherwise (Verify) it
// reads all of them, and also the data of each object that the predicate selects.
func (a *Archive) buildReport(ctx context.Context, cluster string, sampled func(name string) bool) (*Report, error) {
	s, err := a.buildInventory(ctx, cluster)
	if damaged, ok := errors.AsType[*archive.DamagedError](err); ok &&
		strings.HasPrefix(damaged.Name, archive.CoveragePrefix) {
		return &Report{Cluster: cluster, Problems: []Problem{{Description: damaged.Error()}}}, nil
	}
	r := &Report{Cluster: cluster}
	if s != nil && history.IsCold(err) {
		r.Problems = []Problem{{Description: fmt.Sprintf("%v; prune needs this retention rule", err)}}
	} else if err != nil {
		return nil, err
	}
	s.deletedAfterListing = make(map[archive.Name]bool)
	for _, objects := range [][]Object{s.logs, s.alreadyMergedLogs, s.fullBackups, s.metadata, s.accessCopyObjects} {
		for _, o := range objects {
			r.NumObjects++
			r.Bytes += o.Size
		}
	}
	r.LogEnds = make(map[[16]byte]causal.HLC)
	for _, o := range s.logs {
		r.LogEnds[o.Node] = max(r.LogEnds[o.Node], o.End)
	}
	check := func(o *archive.Object) error {
		if sampled == nil || !sampled(o.Name) {
			return nil
		}
		return verifyItems(o)
	}
	v := &verifier{inventory: s, report: r}
	if sampled == nil {
		err = v.findLatestRestorable(ctx)
	} else {
		err = v.readLogs(ctx, check)
	}
	if err != nil {
		return nil, err
	}
	headers, err := s.readFullBackups(ctx, check)
	if err != nil {
		return nil, err
	}
	tl, err := s.buildTimeline(ctx, archive.AllTime)
	if err != nil {
		return nil, err
	}
	// Read the retained time ranges again, so that objects deleted by a concurrent prune are not
	// reported as missing. A prune updates these ranges before it deletes anything.
	retained, err := history.ReadCoverage(ctx, s.store, a.opts.Key)
	if err != nil {
		return nil, err
	}
	r.ClusterName, s.coverage = tl.clusterName, s.coverage.Intersect(retained)
	v.fillReport(headers, tl)
	problems, err := s.checkAccessCopies(ctx, tl.accessCopyNames, sampled != nil)
	if err != nil {
		return nil, err
	}
	r.Problems, r.ColdObjects = append(r.Problems, problems...), s.coldObjects()
	return r, nil
}

// newSampler returns a predicate that selects a random fraction of object names.
func newSampler(rand io.Reader, fraction float64) (sampled func(name string) bool, err error) {
	var salt [16]byte
	_, err = io.ReadFull(rand, salt[:])
	return func(name string) bool {
		sum := sha256.Sum256(append(salt[:], name...))
		return float64(binary.BigEndian.Uint64(sum[:]))/math.MaxUint64 < fraction || fraction >= 1
	}, err
}

// verifyItems reads and discards all items of an object, in order to detect damage.
func verifyItems(o *archive.Object) error {
	for _, err := range o.Items(0, o.NumBlocks()) {
		if err != nil {
			return err
		}
	}
	return nil
}

// verifier holds the state of one examination of a cluster's archive.
type verifier struct {
	*inventory
	report     *Report
	logLosses  []*logLoss     // all periods without a usable log, including pruned ones
	gaps       []archive.Span // periods whose log is unexpectedly missing
	coldLosses []*logLoss     // the members of logLosses that cold objects cause
}

// fillReport fills in the report's problems and restorable times.
func (v *verifier) fillReport(headers []*archive.FullBackupHeader, tl *timeline) {
	gaps := v.history.Gaps()
	v.recordGaps(gaps, tl.archivingPeriods)
	v.recordColdPeriods(gaps, tl)
	v.recordDamage()
	v.recordUnarchivedPeriods(tl.archivingPeriods)
	v.findRestorableTimes(headers, tl)
}

// readLogs reads the headers of all log objects and builds v.history. For a damaged pack (merged
// log object), it also reads the objects that were merged into it.
func (v *verifier) readLogs(ctx context.Context, check func(*archive.Object) error) error {
	read := func(o *archive.Object) (archive.LogHeader, error) {
		header, err := o.LogHeader()
		// All headers stay in memory, so drop the segment entries that the search for gaps in the
		// log (History.ObserveHeader) does not need. It needs only overflow segments, which mark
		// periods in which a node's upload queue was full.
		header.Segments = slices.Clone(slices.DeleteFunc(header.Segments, func(s archive.Segment) bool {
			return !s.IsOverflow()
		}))
		if err == nil {
			err = check(o)
		}
		return header, err
	}
	logHeaders, err := readHeaders(ctx, v.inventory, "reading log segments", v.logs, read)
	if err != nil {
		return err
	}
	// damagedPacks holds the unreadable packs (merged log objects), keyed by the ID of the process
	// that wrote them.
	damagedPacks := make(map[uint64][]Object)
	for i, o := range v.logs {
		if logHeaders[i] == nil && o.NumEarlierMerged > 0 {
			damagedPacks[o.ProcessID] = append(damagedPacks[o.ProcessID], o)
		}
	}
	originals := slices.DeleteFunc(slices.Clone(v.alreadyMergedLogs), func(o Object) bool {
		return !slices.ContainsFunc(damagedPacks[o.ProcessID], func(p Object) bool {
			return p.FirstSeqNum() <= o.FirstSeqNum() && o.SeqNum <= p.SeqNum
		})
	})
	originalHeaders, err := readHeaders(ctx, v.inventory, "reading unmerged log segments", originals, read)
	if err != nil {
		return err
	}
	if err := v.findLatestRestorable(ctx); err != nil {
		return err
	}
	objects := slices.Concat(v.logs, originals)
	for i, header := range slices.Concat(logHeaders, originalHeaders) {
		if header != nil {
			v.history.ObserveHeader(objects[i].Name, *header)
		}
	}
	return nil
}
