package kv

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// maxSurveyPartitions limits the partitions that one node lists in a survey.
	maxSurveyPartitions = 128
	// maxReadAhead is the number of small partitions that a scan reads at once. Together they are too
	// small to need a memory quota.
	maxReadAhead = admission.LargeMessageBytes / storage.SmallPartitionBytes
	// maxShortcutTime limits a survey or a read-ahead, to leave time for an ordinary read.
	maxShortcutTime = time.Second
)

// scanReader reads the pages of one Scan call. After a partition with few items, it surveys the ring. It
// then skips the empty partitions and reads the small ones concurrently. If either shortcut fails, the
// scan reads some partitions one by one before it tries again.
type scanReader struct {
	kv *Service
	// hideGaps requests a page for each empty partition. The responses of a prefix scan must not reveal
	// which partitions hold other keys.
	hideGaps bool

	survey    *coordinator.Survey             // Occupied omits the partitions that the scan has passed
	readAhead map[ring.Token]coordinator.Page // first pages of partitions, by their first token
	isSparse  bool                            // the previous page was a whole partition with few items
	// penalty is the number of partitions to read without shortcuts, and lastPenalty its previous start.
	penalty, lastPenalty int
}

// recordFailure suspends the shortcuts, for four times as long after each failure.
func (r *scanReader) recordFailure() {
	r.lastPenalty = min(4*max(r.lastPenalty, 1), ring.MaxPartitions)
	r.penalty = r.lastPenalty
	r.survey = nil
}

// read returns the next page. An empty page may cover several partitions.
func (r *scanReader) read(ctx context.Context, req coordinator.PageRequest) (page coordinator.Page, err error) {
	start, _ := storage.TokenRangeBounds(uint64(req.Token), math.MaxUint64)
	atBoundary := bytes.Equal(req.Start, start)
	found := false
	if atBoundary && r.penalty > 0 {
		r.penalty--
	} else if atBoundary {
		page, found = r.shortcut(ctx, req)
	}
	if !found {
		page, err = r.kv.readRange(ctx, req)
	}
	r.isSparse = atBoundary && page.Done && len(page.Items) <= storage.SmallPartitionItems
	return page, err
}

// shortcut returns the page that starts at req.Token, unless it needs a read of its own.
func (r *scanReader) shortcut(ctx context.Context, req coordinator.PageRequest) (_ coordinator.Page, ok bool) {
	if !r.advanceSurvey(ctx, req) {
		return coordinator.Page{}, false
	}
	if len(r.survey.Occupied) == 0 {
		return r.emptyPage(req.Token, r.survey.Through), true
	}
	next := r.survey.Occupied[0]
	if req.Token < next.First {
		return r.emptyPage(req.Token, next.First-1), true
	}
	if _, ok := r.readAhead[req.Token]; !ok && next.Small && next.First == req.Token {
		r.readSmallPartitions(ctx, req)
	}
	page, ok := r.readAhead[req.Token]
	delete(r.readAhead, req.Token)
	if len(page.Items) > req.LimitItems {
		page.Items = page.Items[:req.LimitItems]
		page.LastKey = page.Items[req.LimitItems-1].Key
		page.Done = false
	}
	return page, ok
}

// advanceSurvey moves r.survey to req.Token, and reports whether it covers that token.
func (r *scanReader) advanceSurvey(ctx context.Context, req coordinator.PageRequest) bool {
	if r.survey == nil || r.survey.Through < req.Token {
		if !r.isSparse {
			return false
		}
		ctx, cancel := r.withShortcutTimeout(ctx)
		defer cancel()
		survey, err := r.kv.coordinator.Survey(ctx, req, maxSurveyPartitions)
		if err != nil {
			r.recordFailure()
			return false
		}
		r.survey = &survey
		r.readAhead = nil
	}
	for len(r.survey.Occupied) > 0 && r.survey.Occupied[0].Last < req.Token {
		r.survey.Occupied = r.survey.Occupied[1:]
	}
	return true
}

func (r *scanReader) withShortcutTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, min(maxShortcutTime, r.kv.cfg.RequestTimeout/4))
}

func (r *scanReader) emptyPage(first, last ring.Token) coordinator.Page {
	if r.hideGaps {
		epoch := r.kv.cluster.Epoch()
		_, end := epoch.PartitionRange(epoch.PartitionOf(first))
		last = min(last, end)
	}
	return coordinator.Page{Done: true, PartitionEndToken: last}
}

// readSmallPartitions replaces r.readAhead with the first pages of the next small partitions. It stops
// at a large partition, behind which a page could wait for long.
func (r *scanReader) readSmallPartitions(ctx context.Context, req coordinator.PageRequest) {
	ctx, cancel := r.withShortcutTimeout(ctx)
	defer cancel()
	next := r.survey.Occupied[:min(len(r.survey.Occupied), maxReadAhead, req.LimitItems)]
	if i := slices.IndexFunc(next, func(p coordinator.OccupiedPartition) bool { return !p.Small }); i >= 0 {
		next = next[:i]
	}
	pages := make([]coordinator.Page, len(next))
	errs := make([]error, len(next))
	workers.ParallelFor(len(next), func(i int) {
		call := &admission.Call{Context: ctx}
		defer call.MemoryQuota.Release()
		read := req
		read.Token = next[i].First
		read.Start, read.End = storage.TokenRangeBounds(uint64(read.Token), math.MaxUint64)
		read.LimitBytes = storage.SmallPartitionBytes
		pages[i], errs[i] = r.kv.readRange(call, read)
		if !isSmallPage(pages[i]) {
			pages[i], errs[i] = coordinator.Page{}, errPartitionGrew
		}
	})
	r.readAhead = map[ring.Token]coordinator.Page{}
	for i, p := range next {
		if errs[i] != nil {
			r.recordFailure()
			return
		}
		r.readAhead[p.First] = pages[i]
	}
}

var errPartitionGrew = errors.New("the partition has grown since the survey")

// isSmallPage reports whether a page may be kept without a memory quota. The limit leaves room for
// replicas that hold different items.
func isSmallPage(page coordinator.Page) bool {
	size := 0
	for _, item := range page.Items {
		size += item.State.Size()
	}
	return size <= 2*storage.SmallPartitionBytes
}
