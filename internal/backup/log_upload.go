package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// maxObjectBytes is the approximate maximum size of an archive object.
	maxObjectBytes = 256 << 20
	// maxObjectFiles limits how many files from the spool (the on-disk upload queue) go into one
	// log object, so that the object's header stays below the maximum size.
	maxObjectFiles = 10_000
	// An upload fails after baseRequestTimeout without visible progress. Up to maxBufferedUploadBytes may
	// still be moving in the buffers of a store or a proxy, and extend that time at minBytesPerSecond.
	baseRequestTimeout     = time.Minute
	maxBufferedUploadBytes = 4 << 20
	minBytesPerSecond      = 16 << 10
	// archiveAccessCheckInterval is how often a node checks its access to the archive while backups
	// are disabled.
	archiveAccessCheckInterval = 5 * time.Second
	// segmentDuration is the time span of a log segment.
	segmentDuration = time.Second
	// maxUploadBackoff caps the delay after a failed upload, unless the upload interval is longer.
	maxUploadBackoff = 10 * time.Second
)

// problemUnreachable is the status text reported by a node that cannot open its archive.
const problemUnreachable = "this node can't reach an archive"

// problemUploadFailed is the status text reported by a node whose last upload failed, both directly
// and through any proxies.
const problemUploadFailed = "failed to upload spooled changes to the archive"

// uploadLoop uploads the spooled changes and the cluster metadata.
func (a *Archiver) uploadLoop(ctx context.Context) {
	pause := time.Duration(0) // start at once, so that peers soon learn this node's status
	for a.awaitSegment(ctx, pause) {
		if !a.isStarted() {
			err := a.conn.checkCanOpen(ctx)
			// Backups were disabled. Archive the metadata that records this.
			if err == nil && a.metadataUpload.fingerprint != 0 {
				if err = a.uploadMetadata(ctx); a.metadataUpload.archived {
					a.metadataUpload = metadataUpload{}
				}
			}
			a.setProblem(problemUnreachable, err)
			pause = archiveAccessCheckInterval
			continue
		}
		a.setProblem(problemUnreachable, nil)
		err := a.uploadChanges(ctx)
		if a.setProblem(problemUploadFailed, err); err == nil {
			pause = a.opts.Config.ArchiveInterval
		} else {
			pause = min(max(2*pause, segmentDuration), max(maxUploadBackoff, a.opts.Config.ArchiveInterval))
		}
	}
}

// uploadChanges uploads the cluster metadata and the log. The metadata goes first, so that the log
// headers name it and a restore notices if it is missing.
func (a *Archiver) uploadChanges(ctx context.Context) error {
	return cmp.Or(a.uploadMetadata(ctx), a.uploadDueBatches(ctx, false))
}

// logBatch is the content of one log object.
type logBatch struct {
	spool         *spool.Spool
	files         []spool.File
	header        archive.LogHeader
	name          archive.Name
	archivedUntil causal.HLC // with this batch, the node's log is archived up to this time
	// takeovers lists the takeovers that this batch completes. Once the batch is uploaded, this
	// node has archived all writes that it received from those ended processes.
	takeovers []processTakeover
}

// nextBatch returns the next batch to upload, or nil if none is due. skipIdle suppresses the
// periodic empty batch. A batch whose upload has failed is returned unchanged until it succeeds,
// because the failed attempt may still reach the archive.
//
// The exception is a batch with a damaged file, whose sequence number goes to the next batch. An attempt that
// arrives late has only verified data, so it does no harm beside the new object. It must not end later than
// that object, or the sequence numbers would seem to have a gap.
func (a *Archiver) nextBatch(skipIdle bool) *logBatch {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.started {
		return nil
	}
	if b := a.inFlightBatch; b != nil && b.spool == a.spool {
		if !b.spool.AnyDamaged(b.files) {
			return b
		}
		a.inFlightBatch, a.abandonedEnd = nil, b.name.End
	}
	b := &logBatch{spool: a.spool}
	var includesAll bool
	b.files, b.archivedUntil, includesAll = selectFiles(a.spool.PendingFiles(), a.ledger.archivedUntil, a.spooledUntil)
	for _, c := range a.takeovers {
		if includesAll && c.until <= b.archivedUntil && !slices.Contains(a.ledger.takenOverProcesses, c.processID) {
			b.takeovers = append(b.takeovers, c)
		}
	}
	members := a.opts.Metadata.Snapshot().DataHolders()
	frontier, _ := a.ledger.frontier(members)
	advancesFrontier := a.ledger.lastClusterWrite() > a.ledger.archivedUntil &&
		b.archivedUntil > a.ledger.archivedUntil ||
		a.uploadedHeadersAreStale(frontier)
	idle := archive.IdleUploadInterval
	if a.problems[problemNoDirectUpload] != nil { // detect soon when direct uploads work again
		idle = directRetryInterval
	}
	if len(b.files) == 0 && len(b.takeovers) == 0 && !advancesFrontier &&
		(skipIdle || time.Since(a.lastUploadTime) < idle) {
		return nil
	}
	b.name = archive.Name{
		Kind: archive.KindLog, Node: a.opts.Self, ProcessID: a.opts.Store.ProcessID(), SeqNum: a.lastObjectNumber + 1,
	}
	// End times never decrease, so that names sort in upload order.
	b.name.From = min(b.archivedUntil, a.ledger.archivedUntil)
	b.name.End = max(b.archivedUntil, a.lastObjectEnd, a.abandonedEnd)
	for _, f := range b.files {
		b.name.From, b.name.End = min(b.name.From, f.From), max(b.name.End, f.End)
	}
	b.name.From = b.name.From.Next().Boundary()
	if b.name.From == a.lastObjectEnd && slices.ContainsFunc(b.files, spool.File.IsOverflow) {
		// This batch replaces segments that were discarded while the spool was full. A restore must
		// learn of that, but only the object's header records it, and restore planning does not
		// read every header. Planning does read the header of any object that does not start where
		// the previous one ends. Therefore, start this object one second early.
		b.name.From = a.lastObjectEnd.Boundary()
	}
	b.header = a.ledger.nextLogHeader(members, b.archivedUntil)
	a.inFlightBatch = b
	return b
}

// selectFiles returns the pending files that go into the next batch, and the time up to which the node's log is
// archived with that batch. The node has archived its log up to archived, and has spooled it up to spooled.
func selectFiles(pending []spool.File, archived, spooled causal.HLC) (files []spool.File, until causal.HLC, isAll bool) {
	until = spooled
	size, isFull := int64(0), false
	omittedFrom := causal.MaxHLC // the earliest start of a file that is left out
	for _, f := range pending {
		if !isFull && !f.IsDamaged {
			size += f.Bytes
			isFull = len(files) > 0 && size > maxObjectBytes || len(files) == maxObjectFiles
		}
		if isFull || f.IsDamaged {
			omittedFrom = min(omittedFrom, f.From)
		} else {
			files = append(files, f)
		}
	}
	if isFull {
		last := files[len(files)-1]
		until = min(until, last.End) // the files of a takeover can end later
		if last.SegmentContinues {   // the segment continues in the next batch
			until = min(until, last.From)
		}
	}
	if omittedFrom < until {
		// The log lacks a damaged file, or a segment that reaches back, such as the replacement of that file.
		until = min(until, archived)
	}
	return files, until, len(files) == len(pending)
}

// uploadDueBatches uploads batches until none is due. stopping is set during shutdown.
func (a *Archiver) uploadDueBatches(ctx context.Context, stopping bool) error {
	for b := a.nextBatch(stopping); b != nil; b = a.nextBatch(true) {
		if err := a.uploadLog(ctx, b); err != nil {
			// The error may come from a peer, or from a later attempt, so ask the spool.
			if ctx.Err() == nil && !errors.Is(err, history.ErrNameTaken) && b.spool.AnyDamaged(b.files) {
				b.spool.Verify(b.files) // otherwise, each further damaged file would cost another upload
				continue
			}
			// If another object has this name, skip its sequence number. The changes stay in the
			// spool and are uploaded under the next number.
			if errors.Is(err, history.ErrNameTaken) {
				a.mu.Lock()
				a.lastObjectNumber, a.lastObjectEnd, a.inFlightBatch = b.name.SeqNum, b.name.End, nil
				a.mu.Unlock()
			}
			return err
		}
		// Re-enabling backups creates a new spool, which reuses file numbers. Discard the
		// unfinished pack (merged log object), because it refers to files of the old spool.
		if a.discardPack.Swap(false) || a.packs.spool != b.spool {
			a.packs.spool, a.packs.PackBuilder = b.spool, spool.PackBuilder{}
		}
		pack := a.packs.Add(b.name, b.header, b.files)
		a.mu.Lock()
		a.lastObjectNumber, a.lastObjectEnd, a.lastUploadTime, a.inFlightBatch = b.name.SeqNum, b.name.End,
			time.Now(), nil
		a.ledger.archivedUntil = max(a.ledger.archivedUntil, b.archivedUntil)
		if b.name.From < b.name.End {
			a.hasUploadedPeriod.Store(true)
		}
		a.ledger.lastHeader = b.header
		for _, c := range b.takeovers {
			// A takeover is no longer listed if its process turned out to be alive during the
			// upload.
			if slices.Contains(a.takeovers, c) {
				a.ledger.markTakenOver(c.processID)
			}
		}
		a.mu.Unlock()
		workers.Notify(a.reportCh)
		err := errors.Join(b.spool.MarkArchived(b.files, a.opts.Now()), a.saveState(false, a.opts.Store.SetMetaNoSync))
		if err != nil {
			return err
		}
		if pack != nil {
			select {
			case a.packCh <- packJob{b.spool, pack}:
			default:
				a.opts.Log.Info(
					"some log segments were not merged because the archive is slow; " +
						"restoring from unmerged segments will take longer")
			}
		}
		// With a slow archive and steady writes, this loop never ends. Upload metadata changes
		// between batches, so that they are not starved.
		if !stopping {
			a.setProblem(problemUploadFailed, a.uploadMetadata(ctx))
		}
	}
	return nil
}

// uploadLog uploads a batch, and records a problem if another member had to upload it on this
// node's behalf.
func (a *Archiver) uploadLog(ctx context.Context, b *logBatch) error {
	o, err := logObject(b.spool, b.name, b.header, b.files)
	if err != nil {
		return err
	}
	result := a.uploader.putLog(ctx, o)
	switch {
	case result.err != nil:
	case result.winningRoute == a.opts.Self:
		a.setProblem(problemNoDirectUpload, nil)
	case result.directErr != nil:
		a.setProblem(problemNoDirectUpload, fmt.Errorf("%w (node %s uploads on its behalf)",
			result.directErr, a.opts.Members.Name(result.winningRoute)))
	}
	return result.err
}

// packJob is a request to upload a pack (a merge of consecutive log objects). spool holds the
// pack's files.
type packJob struct {
	spool *spool.Spool
	pack  *spool.Pack
}

// packLoop uploads packs, which merge consecutive log objects (see spool.Pack). It runs separately
// from uploadLoop so that packs do not delay new changes.
func (a *Archiver) packLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case p := <-a.packCh:
			o, err := logObject(p.spool, p.pack.Name, p.pack.Header, p.pack.Files)
			if err == nil {
				err = a.uploader.put(ctx, o, bulkStallTimeout)
			}
			if err != nil && ctx.Err() == nil {
				a.opts.Log.Info(
					"failed to merge some log segments; the changes in them are archived, "+
						"but restoring from unmerged segments will take longer",
					"error", err)
			}
		}
	}
}

// logObject builds an unencrypted log object from the given spool files.
func logObject(s *spool.Spool, name archive.Name, log archive.LogHeader, files []spool.File) (o plaintextObject, err error) {
	o.name = name.String()
	o.header, o.blockSizes, o.blocks, err = s.LogObjectContents(log, files)
	return o, err
}

const (
	// metadataStandbyDelay is how long a node waits before it archives new cluster metadata itself.
	// Normally one designated node (see Members.IsFirstLiveMember) does so right away.
	metadataStandbyDelay = 30 * time.Second
	// metadataRecheckInterval is how often the first live member checks that the archive still
	// holds the current cluster metadata.
	metadataRecheckInterval = time.Minute
)

// uploadMetadata archives the cluster metadata if it has changed, or if the archive has lost it.
// Normally the first live member does this.
func (a *Archiver) uploadMetadata(ctx context.Context) error {
	if !a.opts.Status.ClockConfirmed() {
		return nil // a copy with a future name would later hide newer ones
	}
	document := a.opts.Metadata.EncodedDocument()
	name := archive.MetadataName{At: a.opts.Clock.Peek().Boundary(), Fingerprint: a.opts.Metadata.Fingerprint()}
	if name.Fingerprint != a.metadataUpload.fingerprint {
		a.metadataUpload = metadataUpload{fingerprint: name.Fingerprint, seenAt: time.Now()}
	}
	first, age := a.opts.Members.IsFirstLiveMember(), time.Since(a.metadataUpload.seenAt)
	if a.metadataUpload.archived && first && age >= metadataRecheckInterval {
		a.metadataUpload = metadataUpload{fingerprint: name.Fingerprint, seenAt: time.Now()}
	}
	if a.metadataUpload.archived || !first && age < metadataStandbyDelay {
		return nil
	}
	o := plaintextObject{name: name.String(), header: document}
	if err := a.uploader.put(ctx, o, a.uploader.routing.stallTimeout()); err != nil {
		return fmt.Errorf("failed to archive the cluster metadata: %w", err)
	}
	a.metadataUpload.archived = true
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ledger.metadataName = name
	return nil
}

// hasMetadata reports whether a cluster's folder holds an intact copy of the metadata with the
// given fingerprint.
func hasMetadata(ctx context.Context, st *store.Store, key archive.Key, fingerprint uint64) (bool, error) {
	for entry, err := range st.List(ctx, archive.MetadataPrefix, "") {
		if err != nil {
			return false, err
		}
		if n, ok := archive.ParseMetadataName(entry.Name); !ok || n.Fingerprint != fingerprint {
			continue
		}
		_, err := history.Open(ctx, st, key, entry.Name)
		if _, damaged := errors.AsType[*archive.DamagedError](err); !damaged {
			return err == nil, err
		}
	}
	return false, nil
}

// awaitSegment delays the next upload by roughly the given pause. While backups are enabled, it
// ends the wait just after a new log segment is written to the spool, so that the upload includes
// that segment. An urgent upload ends the wait early. It returns false if ctx is done.
func (a *Archiver) awaitSegment(ctx context.Context, pause time.Duration) bool {
	for from := time.Now(); workers.SleepOrWake(ctx, min(pause+segmentDuration, 2*segmentDuration), a.spooledCh); {
		if a.uploadNow.Swap(false) || time.Since(from) >= pause-segmentDuration/2 {
			return true
		}
	}
	return false
}

func (a *Archiver) isStarted() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.started
}

// hasUploadedLog reports whether archiving has started and has uploaded at least one log object.
func (a *Archiver) hasUploadedLog() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.started && !a.lastUploadTime.IsZero()
}

// metadataUpload tracks whether the current version of the cluster metadata is in the archive.
type metadataUpload struct {
	fingerprint uint64    // hash that identifies this version of the metadata
	seenAt      time.Time // when this node first saw this version, or last began to recheck it
	archived    bool      // the archive is known to hold this version
}
