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
// then skips the empty partitions and reads the small ones concurrently. Both shortcuts look only about as
// far ahead as the call's limit requires. If either fails, the scan reads some partitions one by one
// before it tries again.
type scanReader struct {
	kv *Service
	// hideGaps requests a page for each empty partition. The responses of a prefix scan must not reveal
	// which partitions hold other keys.
	hideGaps bool

	survey    *coordinator.Survey             // Occupied omits the partitions that the scan has passed
	readAhead map[ring.Token]coordinator.Page // first pages of partitions, by their first token
	isSparse  bool                            // the previous page was a whole partition with few items
	density   scanDensity
	// penalty is the number of partitions to read without shortcuts, and lastPenalty its previous start.
	penalty, lastPenalty int
}

// scanDensity counts the small partitions that a scan has read in full, and the items that it has returned
// from them. It omits large partitions, because one of them would make the rest of the ring seem full. It
// also omits the partitions that a survey has skipped, because the shortcuts count only occupied ones.
type scanDensity struct{ numPartitions, numItems uint64 }

// partitionsFor estimates how many more occupied partitions the scan must read to return wantedItems. The
// result is between 1 and maxSurveyPartitions, and is the latter if wantedItems is 0, which means no limit.
func (d scanDensity) partitionsFor(wantedItems uint64) int {
	if wantedItems == 0 || wantedItems > maxSurveyPartitions*storage.SmallPartitionItems {
		return maxSurveyPartitions
	}
	// While the scan finds nothing, as among tombstones, the estimate at least doubles with each read-ahead.
	numItems := max(d.numItems, 1)
	estimate := (wantedItems*d.numPartitions + numItems - 1) / numItems
	return int(min(max(estimate, 1), maxSurveyPartitions))
}

// recordReturned records how many items of the last page the scan has returned.
func (r *scanReader) recordReturned(numItems int) {
	if r.isSparse {
		r.density.numItems += uint64(numItems)
	}
}

// recordFailure suspends the shortcuts, for four times as long after each failure.
func (r *scanReader) recordFailure() {
	r.lastPenalty = min(4*max(r.lastPenalty, 1), ring.MaxPartitions)
	r.penalty = r.lastPenalty
	r.survey = nil
}

// read returns the next page. An empty page may cover several partitions. wantedItems is the number of
// items that the call may still return, or 0 if it has no limit.
func (r *scanReader) read(
	ctx context.Context, req coordinator.PageRequest, wantedItems uint64,
) (page coordinator.Page, err error) {
	start, _ := storage.TokenRangeBounds(uint64(req.Token), math.MaxUint64)
	atBoundary := bytes.Equal(req.Start, start)
	numPartitions := r.density.partitionsFor(wantedItems)
	found := false
	if atBoundary && r.penalty > 0 {
		r.penalty--
	} else if atBoundary && r.advanceSurvey(ctx, req, numPartitions) {
		if last, isEmpty := r.emptyThrough(req.Token); isEmpty {
			r.isSparse = true
			return r.emptyPage(req.Token, last), nil
		}
		page, found = r.takeReadAhead(ctx, req, numPartitions)
	}
	if !found {
		page, err = r.kv.readRange(ctx, req)
	}
	r.isSparse = atBoundary && page.Done && len(page.Items) <= storage.SmallPartitionItems
	if r.isSparse {
		r.density.numPartitions++
	}
	return page, err
}

// emptyThrough reports whether the survey found no records at the token first, and where that gap ends.
func (r *scanReader) emptyThrough(first ring.Token) (last ring.Token, isEmpty bool) {
	if len(r.survey.Occupied) == 0 {
		return r.survey.Through, true
	}
	next := r.survey.Occupied[0]
	return next.First - 1, first < next.First
}

// takeReadAhead returns the first page of the survey's next occupied partition, unless it needs a read of
// its own. If necessary, it reads up to numPartitions ahead.
func (r *scanReader) takeReadAhead(
	ctx context.Context, req coordinator.PageRequest, numPartitions int,
) (_ coordinator.Page, ok bool) {
	next := r.survey.Occupied[0]
	if _, ok := r.readAhead[req.Token]; !ok && next.Small && next.First == req.Token {
		r.readSmallPartitions(ctx, req, numPartitions)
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

// advanceSurvey moves r.survey to req.Token, and reports whether it covers that token. The scan expects
// to read numPartitions more occupied partitions.
func (r *scanReader) advanceSurvey(ctx context.Context, req coordinator.PageRequest, numPartitions int) bool {
	if r.survey == nil || r.survey.Through < req.Token {
		if !r.isSparse {
			return false
		}
		ctx, cancel := r.withShortcutTimeout(ctx)
		defer cancel()
		// The estimate is rough, and listing a few more partitions costs less than a second survey.
		survey, err := r.kv.coordinator.Survey(ctx, req, min(2*numPartitions, maxSurveyPartitions))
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

// readSmallPartitions replaces r.readAhead with the first pages of up to numPartitions small partitions.
// It stops at a large partition, behind which a page could wait for long.
func (r *scanReader) readSmallPartitions(ctx context.Context, req coordinator.PageRequest, numPartitions int) {
	ctx, cancel := r.withShortcutTimeout(ctx)
	defer cancel()
	next := r.survey.Occupied[:min(len(r.survey.Occupied), maxReadAhead, numPartitions)]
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
