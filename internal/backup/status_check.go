package backup

import (
	"context"
	"fmt"
	"io"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// An archive can lose objects after they were uploaded. To find out which points in time can be
// restored, a node therefore inspects the archive itself. This is called a check. The more object
// store requests a check made, the longer the node reuses its result. This bounds the request rate
// for an archive of any size.

// checkReusePolicy determines how long the result of an archive check is reused. The duration is
// ttlPerStoreRequest multiplied by the number of store requests that the check made, but at least minTTL.
type checkReusePolicy struct{ minTTL, ttlPerStoreRequest time.Duration }

var (
	// onDemandReusePolicy applies to checks that clients request.
	onDemandReusePolicy = checkReusePolicy{2 * time.Second, 100 * time.Millisecond}
	// backgroundReusePolicy applies to the checks that one member runs for its metrics.
	backgroundReusePolicy = checkReusePolicy{10 * time.Minute, 5 * time.Second}
)

const (
	// checkTimeout is the timeout of one archive check.
	checkTimeout = 15 * time.Minute
	// listPageSize is the number of objects that S3 lists per request.
	listPageSize = 1000
	// maxFrontierLag is a tolerance for archive checks. The members report the time up to which
	// they have uploaded all writes. If the archive's latest restorable time is more than
	// maxFrontierLag before that time, the check reports the archive as incomplete.
	maxFrontierLag = 5 * time.Second
	// maxMissingPartsInCheck is the maximum number of missing archive parts that a check's result lists.
	maxMissingPartsInCheck = 10
)

// CheckFindings holds what an archive check has found.
type CheckFindings struct {
	*pb.ArchiveCheck
	// NodeProblems holds, by node name, problems that the nodes cannot notice themselves.
	NodeProblems map[string]string
}

// checkResult is the immutable outcome of an archive check.
type checkResult struct {
	CheckFindings
	backupState checkedBackupState
	finishedAt  time.Time
	numRequests int64 // object store requests that the check made
}

// checkedBackupState holds the backup settings and the full backup's completion status at the start
// of an archive check. If either changes, the check's cached result is not reused.
type checkedBackupState struct {
	archiving      metadata.ArchivingState
	fullBackupDone bool
	isProvisional  bool
}

// checkCache lets concurrent callers share one archive check, and caches its result.
type checkCache struct {
	mu         sync.Mutex
	lastResult *checkResult
	doneCh     chan struct{} // nil unless a caller waits; closed when the next check ends
}

// isReusable reports whether the cached result r can replace a new archive check. The result
// must be recent enough under policy p, and its backup state must equal the subject argument. r may
// be nil.
func (r *checkResult) isReusable(p checkReusePolicy, subject checkedBackupState, now time.Time) bool {
	return r != nil && r.backupState == subject &&
		now.Sub(r.finishedAt) < max(p.minTTL, time.Duration(r.numRequests)*p.ttlPerStoreRequest)
}

func (mon *Monitor) currentBackupState() checkedBackupState {
	snap := mon.opts.Metadata.Snapshot()
	if !snap.Archiving.Enabled {
		return checkedBackupState{archiving: snap.Archiving}
	}
	progress := mon.fullBackupProgress(snap, mon.archiver.latestRestorable())
	return checkedBackupState{snap.Archiving, progress.GetDone(), progress.GetProvisional() > 0}
}

// Check reports which points in time can be restored from the archive. It reuses a recent result if
// there is one, and otherwise starts a new check and waits for it. If ctx ends first, the check
// continues in the background, and Check returns the previous result or an empty one. The caller
// must not modify the result.
func (mon *Monitor) Check(ctx context.Context) CheckFindings {
	subject, c := mon.currentBackupState(), &mon.checkCache
	for range 2 { // a check that was already running may predate the current backup state
		c.mu.Lock()
		if c.lastResult.isReusable(onDemandReusePolicy, subject, mon.opts.Now()) {
			defer c.mu.Unlock()
			return c.lastResult.CheckFindings
		}
		if c.doneCh == nil {
			c.doneCh = make(chan struct{})
			workers.Notify(mon.checkCh)
		}
		done := c.doneCh
		c.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	if last := mon.lastCheck(); last != nil && last.backupState.archiving.LogStart == subject.archiving.LogStart {
		return last.CheckFindings
	}
	return CheckFindings{ArchiveCheck: new(pb.ArchiveCheck)}
}

// lastCheck returns the result of this node's latest archive check, or nil if none has finished.
func (mon *Monitor) lastCheck() *checkResult {
	mon.checkCache.mu.Lock()
	defer mon.checkCache.mu.Unlock()
	return mon.checkCache.lastResult
}

// checkLoop runs the archive checks that clients request. On one node of the cluster (see
// Members.IsFirstLiveMember), it also runs periodic checks.
func (mon *Monitor) checkLoop(ctx context.Context) {
	for c := &mon.checkCache; workers.SleepOrWake(ctx, time.Minute, mon.checkCh); {
		subject := mon.currentBackupState()
		c.mu.Lock()
		requested, fresh := c.doneCh != nil, c.lastResult.isReusable(backgroundReusePolicy, subject, mon.opts.Now())
		c.mu.Unlock()
		if !requested && (fresh || !subject.archiving.Enabled || !mon.opts.Members.IsFirstLiveMember()) {
			continue
		}
		result := mon.runCheck(ctx, subject)
		if result.Problem != "" && !mon.lastCheck().isUnrestorable() {
			mon.opts.Log.Error("the latest writes cannot be restored from the archive", "problem", result.Problem)
		}
		c.mu.Lock()
		if c.lastResult = result; c.doneCh != nil {
			close(c.doneCh)
			c.doneCh = nil
		}
		c.mu.Unlock()
	}
}

// isUnrestorable reports whether the check found that the latest writes cannot be restored.
func (r *checkResult) isUnrestorable() bool { return r != nil && r.Problem != "" }

// runCheck inspects the archive to find the restorable times, without using the cached result.
func (mon *Monitor) runCheck(ctx context.Context, subject checkedBackupState) *checkResult {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	started := mon.opts.Now()
	uploaded := min(mon.archiver.latestRestorable(), archive.BoundaryBefore(started))
	enabledFor := boundaryAge(mon.opts.Clock, subject.archiving.LogStart)
	starting := !subject.fullBackupDone && subject.archiving.FullBackupRequestedAt == 0 &&
		enabledFor < mon.opts.Config.FullBackupInterval

	reports := mon.peers.all() // these precede the listing, which must therefore have the uploads that they mention
	reports[mon.opts.Self] = mon.archiver.Report()

	var requests atomic.Int64
	result := &checkResult{backupState: subject}
	if report, err := mon.inspectArchive(ctx, &requests); err != nil {
		result.ArchiveCheck = &pb.ArchiveCheck{Error: err.Error()}
	} else {
		if enabledFor < maxFrontierLag {
			report.Problems = nil // backups were just enabled, so the first uploads are still in flight
		}
		result.ArchiveCheck = archiveCheckFromReport(report, uploaded, starting)
		if result.Problem != "" {
			result.NodeProblems = mon.findStrayUploads(reports, report)
		}
	}
	result.CheckedMs, result.finishedAt, result.numRequests = started.UnixMilli(), mon.opts.Now(), requests.Load()
	return result
}

// findStrayUploads describes the live members whose latest upload has succeeded, but is not in this node's archive.
// They may use a copy that has the archive's ID, and a full backup would then be divided too.
func (mon *Monitor) findStrayUploads(reports map[ring.NodeID]*peerpb.ArchiveReport, found *maintenance.Report) map[string]string {
	isMissing := func(id ring.NodeID) bool { return causal.HLC(reports[id].GetUploaded()) > found.LogEnds[id] }
	if isMissing(mon.opts.Self) {
		return nil // the archive has lost objects
	}
	problems := make(map[string]string)
	for _, m := range mon.opts.Metadata.Snapshot().Members() {
		if isMissing(m.ID) && mon.opts.Members.Responsive(m.ID) {
			problems[mon.opts.Members.Name(m.ID)] = fmt.Sprintf(
				"its latest upload is not in the archive of node %s; unless the object was just deleted, %s",
				mon.opts.Config.NodeName, sameArchiveAdvice)
		}
	}
	return problems
}

// inspectArchive inspects this cluster's archive to find the restorable times and any missing parts. It
// increments *requests for each object store request.
func (mon *Monitor) inspectArchive(ctx context.Context, requests *atomic.Int64) (*maintenance.Report, error) {
	st, key, err := mon.conn.open(ctx)
	if err != nil {
		return nil, err
	}
	opened, err := maintenance.Open(ctx, maintenance.Options{
		Store: st.WithBackend(requestCounter{st.Backend, requests}), Key: key,
		Now: mon.opts.Now, Rand: mon.opts.Rand, ParseMetadata: SummarizeMetadata,
	})
	if err != nil {
		return nil, err
	}
	return opened.QuickVerify(ctx, store.ClusterFolder(mon.opts.Metadata.Snapshot().ClusterID))
}

// archiveCheckFromReport converts a survey of the archive's objects into the result of a check. The
// parameter uploaded is the time up to which the members report that they have uploaded all writes.
// If the archive cannot be restored to about that time, the result reports a problem. The starting
// flag means that the first full backup is not expected to be complete yet.
func archiveCheckFromReport(report *maintenance.Report, uploaded causal.HLC, starting bool) *pb.ArchiveCheck {
	out := &pb.ArchiveCheck{Restorable: timeRanges(report.RestorableTimes), Provisional: timeRanges(report.ProvisionalTimes)}
	// A restore that fills all buckets interrupts the restorable times, but the archive lacks nothing.
	latest, cause := max(report.RestorableTimes.End(), report.RestoringTimes.End()), ""
	for _, p := range report.Problems {
		if starting && p.NoFullBackup {
			continue
		}
		if len(out.Missing) < maxMissingPartsInCheck {
			out.Missing = append(out.Missing, p.Description)
		}
		if cause == "" && p.UnrestorableTimes.End() > latest {
			cause = p.Description
		}
	}
	if behind := uploaded.Time().Sub(latest.Time()) > maxFrontierLag; behind && cause == "" {
		switch {
		case len(out.Missing) > 0 && latest == 0:
			cause = out.Missing[0]
		case !starting:
			cause = "the archive lacks a full backup, log segments or cluster metadata"
		}
	}
	switch {
	case cause == "":
	case latest == 0:
		out.Problem = "there is no time to which all buckets can be restored: " + cause
	default:
		out.Problem = fmt.Sprintf("not all buckets can be restored to times after %s: %s",
			archive.FormatBoundary(latest), cause)
	}
	return out
}

func timeRanges(spans archive.Spans) (out []*pb.TimeRange) {
	for _, span := range spans {
		first, last := maintenance.TimeRange(span)
		out = append(out, &pb.TimeRange{FromMs: first.UnixMilli(), UntilMs: last.UnixMilli()})
	}
	return out
}

// requestCounter is a store.Backend that counts how many S3 requests its Read and List calls would
// cost, whatever the actual backend is.
type requestCounter struct {
	store.Backend
	requests *atomic.Int64
}

func (c requestCounter) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	c.requests.Add(1)
	return c.Backend.Read(ctx, name, from, size)
}

func (c requestCounter) List(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		c.requests.Add(1)
		listed := 0
		for entry, err := range c.Backend.List(ctx, prefix, after) {
			if listed++; listed%listPageSize == 0 {
				c.requests.Add(1)
			}
			if !yield(entry, err) {
				return
			}
		}
	}
}

// lastCheckStats returns the metrics of the last check. Only the node that runs the periodic checks
// (see checkLoop) reports them, because other nodes' results may be out of date.
func (mon *Monitor) lastCheckStats() (unrestorable, failed bool) {
	last := mon.lastCheck()
	if last == nil || !mon.opts.Members.IsFirstLiveMember() {
		return false, false
	}
	return last.isUnrestorable(), last.Error != ""
}
