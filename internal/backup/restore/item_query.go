package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// ItemQuery asks for the states of an item at the segment boundaries from First through Last.
type ItemQuery struct {
	Bucket      string
	First, Last causal.HLC
	// Strict makes the query fail where a restore to Last would. First must then equal Last. Other queries
	// report what the archive lacks in notices.
	Strict bool
	// Dir is a directory in FS for temporary files.
	FS       vfs.FS
	Dir      string
	Consumer ItemConsumer
}

// ItemConsumer is the caller's side of an ItemQuery. Only Charge is called concurrently.
type ItemConsumer interface {
	// Authorize returns an error if the caller may not read a bucket that had the query's name. isForeign is
	// set if another cluster wrote the archive.
	Authorize(b *pb.Bucket, isForeign bool) error
	// Key returns the item's key in such a bucket.
	Key(b *pb.Bucket) (*pb.ItemKey, error)
	// Charge accounts for bytes that were read from the archive. It may block.
	Charge(bytes int) error
	Notice(*pb.HistoryNotice) error
	Change(ItemChange) error
	// Done receives the last boundary that was read.
	Done(last causal.HLC) error
}

// The values of pb.HistoryNotice.Kind.
const (
	noticeInexact = "inexact"
	noticeGap     = "gap"
	noticeDenied  = "denied"
	noticeWarning = "warning"
)

// itemSpan is a run of segment boundaries whose restores start from the same full backup of the same bucket.
type itemSpan struct {
	first, last causal.HLC
	bucket      *pb.Bucket
	restore     *peerpb.Restore // a restore to last
	key         string          // see history.Bucket.ItemKey
	hasSortKey  bool
	losses      []*pb.AcceptedLoss
	hasGaps     bool
	// unreadable is set if the bucket did not exist or was not archived, or if isDenied is set.
	unreadable error
	isDenied   bool
}

// itemPlan divides the period of a query into spans.
type itemPlan struct {
	ItemQuery
	reader  *Reader
	history *history.History
	folder  string
	spans   []itemSpan // oldest first
}

// errItemGaps makes planWithHistory look for hidden objects.
var errItemGaps = fmt.Errorf("the period has gaps: %w", history.ErrNotRestorable)

// ReadItem runs a query. It reads one range of each full backup that the period needs, and the bucket's log
// since the first of them.
func (r *Reader) ReadItem(ctx context.Context, q ItemQuery) error {
	charged := *r
	charged.store = r.store.WithBackend(chargedBackend{r.store.Backend, q.Consumer.Charge})
	p, err := planWithHistory(ctx, &charged, "", q.Last.Next().Millis(),
		func(h *history.History, folder string) (*itemPlan, error) {
			p := &itemPlan{ItemQuery: q, reader: r, history: h, folder: folder}
			return p, p.plan(ctx)
		})
	if err != nil && !errors.Is(err, errItemGaps) {
		return err
	}
	return (&itemReplay{itemPlan: p}).run(ctx)
}

// plan fills p.spans. It works backward, because a cut reveals the time since which its full backup applies.
func (p *itemPlan) plan(ctx context.Context) error {
	for last := max(p.First, min(p.Last, p.history.Frontier)); last >= p.First; {
		span, err := p.planSpan(ctx, last)
		if err != nil {
			return err
		}
		if n := len(p.spans); n > 0 && span.hasSameObstacle(p.spans[n-1]) {
			p.spans[n-1].first = span.first
		} else {
			p.spans = append(p.spans, span)
		}
		last = span.first.Boundary()
	}
	if !slices.ContainsFunc(p.spans, func(s itemSpan) bool { return s.unreadable == nil }) {
		// "Unknown bucket" would mislead if the bucket may have existed during a part of the period.
		hidden := slices.IndexFunc(p.spans, func(s itemSpan) bool { return s.isDenied || s.isIncomplete() })
		return p.spans[max(hidden, 0)].unreadable
	}
	slices.Reverse(p.spans)
	if slices.ContainsFunc(p.spans, func(s itemSpan) bool { return s.hasGaps }) {
		return errItemGaps
	}
	return nil
}

func (s itemSpan) lacksBucket() bool { return errors.Is(s.unreadable, metadata.ErrUnknownBucket) }

func (s itemSpan) isIncomplete() bool { return errors.As(s.unreadable, new(*history.IncompleteError)) }

func (s itemSpan) hasSameObstacle(o itemSpan) bool {
	return s.unreadable != nil && o.unreadable != nil && s.isDenied == o.isDenied &&
		s.lacksBucket() == o.lacksBucket() && s.isIncomplete() == o.isIncomplete()
}

// planSpan returns the span that ends at last.
func (p *itemPlan) planSpan(ctx context.Context, last causal.HLC) (s itemSpan, err error) {
	versions, _, err := readMetadata(ctx, p.history, last, false)
	if s.last = last; errors.As(err, new(*archive.DamagedError)) {
		gap := history.Gap{Description: err.Error(), Span: archive.AllTime[0]}
		s.unreadable = &history.IncompleteError{At: last, Gaps: []history.Gap{gap}}
		return p.planAbsence(ctx, s, nil)
	} else if err != nil {
		return s, err
	}
	if s.bucket, s.restore, s.unreadable = sourceBucketAt(versions, p.Bucket, last); s.unreadable != nil {
		return p.planAbsence(ctx, s, versions)
	}
	began := causal.HLC(max(s.restore.GetCreatedHlc(), s.restore.GetFromHlc()+1, s.restore.GetSourceRestoredHlc()))
	s.first = max(p.First, history.BoundaryAtOrAfter(began))
	if s.unreadable = p.Consumer.Authorize(s.bucket, p.folder != p.reader.ownFolder()); s.unreadable != nil {
		s.isDenied = true
		return s, nil
	}
	key, err := p.Consumer.Key(s.bucket)
	if err != nil {
		return s, err
	}
	s.key, s.restore.AllowPartial = archivedKey(s.bucket.GetId(), key), !p.Strict
	s.hasSortKey = len(key.GetSortKey()) > 0
	snapshot, err := p.open(ctx, s)
	if err != nil {
		return s, err
	}
	_, backupEnd := snapshot.Cut.FullBackupTimes()
	s.first, s.hasGaps = max(s.first, backupEnd), len(snapshot.Cut.MissingParts()) > 0
	s.losses = p.reader.knownLosses(ctx, p.history, p.folder, last, versions)
	return s, nil
}

// planAbsence extends a span without an archived bucket back to the latest event that can have caused that.
func (p *itemPlan) planAbsence(ctx context.Context, s itemSpan, versions []*metadata.ArchivedDocument) (itemSpan, error) {
	s.first = p.First
	startAt := func(event causal.HLC) {
		if event <= s.last {
			s.first = max(s.first, history.BoundaryAtOrAfter(event))
		}
	}
	dropped, _ := lastBucketNamed(versions, p.Bucket, s.last)
	startAt(dropped.DroppedAt)
	for _, v := range versions {
		startAt(v.Archiving.ChangedAt)
		startAt(v.Archiving.LogStart + 1)
	}
	names, err := p.history.MetadataNames(ctx, s.last)
	for _, n := range names {
		startAt(n.At + 1) // earlier times consult other metadata
	}
	if err != nil {
		return s, err
	}
	view, err := p.history.Covering(ctx, s.first, s.last)
	if err != nil {
		return s, err
	}
	for _, g := range view.Gaps() {
		if g.IsMetadata && g.Span.From < s.last && s.first <= g.Span.End {
			s.unreadable, s.hasGaps = &history.IncompleteError{At: s.last, Gaps: []history.Gap{g}}, true
		}
	}
	return s, nil
}

// open plans the cut at the end of a span. Spans do not keep their cuts, which take a megabyte each.
func (p *itemPlan) open(ctx context.Context, s itemSpan) (snapshot Snapshot, err error) {
	snapshot = newSnapshot(s.bucket)
	snapshot.Cut, err = planItemCut(ctx, p.history, s.restore, snapshot.Policy == causal.Linear, s.key)
	return snapshot, err
}

// archivedKey returns the archive.Item key of an item.
func archivedKey(bucket uint64, k *pb.ItemKey) string {
	token := uint64(ring.TokenOf(bucket, k.GetPartitionKey()))
	return string(storage.AppendRangeKey(nil, storage.Key{Token: token, Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}))
}
