package kv

import (
	"bytes"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/erase"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// This file deletes the live items of an erasure. It works like a range delete, but can cover the whole ring.

// CheckErasure returns an error if a selection cannot be erased from b.
func (s *Service) CheckErasure(ctx context.Context, b *metadata.Bucket, selection archive.Selection) error {
	if _, err := ParseItemKey(b, &pb.ItemKey{PartitionKey: selection.Key}); err != nil {
		return err
	}
	return s.CheckNumberKeys(ctx, b, selection.Key, nil)
}

// ErasePage deletes the erased versions in one page of items. The counts are valid even after an error, which
// reveals no key. The page must then be repeated.
func (s *Service) ErasePage(ctx context.Context, req erase.PageRequest) (result erase.PageResult, err error) {
	b := req.Bucket
	ctx = metadata.WithTableAccess(metadata.WithBucketPins(ctx, b))
	// A table's stream must not get these deletes, because its records would hold the erased items.
	ctx = callopts.With(ctx, func(o *callopts.Options) { o.SkipsStream = true })
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	quorum := &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}}
	options := &pb.WriteOptions{R: quorum, W: replaceLevel(b), Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
	if needsPromise(b) { // the erasure outlasts this promise, because it then waits for a watermark round
		options.ExpiresMs = s.clock.WallTime().Add(min(s.cfg.RequestTimeout, causal.RetryWindow)).UnixMilli()
	}
	read, err := erasureRead(req)
	if err != nil {
		return result, err
	}
	page, err := s.readRange(ctx, read)
	if result.ReadBytes = page.ReadBytes; err != nil {
		return result, redactScanError(err)
	}
	if req.CanceledBy != 0 {
		result.NumFound, result.NumSpared = countCanceledTotals(req, &page)
		result.Next = nextErasurePosition(req.Selection, &page)
		return result, nil
	}
	batch := &pb.BatchDeleteRequest{Bucket: b.Name, Options: options}
	cutoff := req.Cutoff
	if req.IncludesLater {
		cutoff = causal.MaxHLC
	}
	for _, item := range page.Items {
		if !storage.HasPartitionPrefix(item.Key, req.Selection.Key) {
			continue
		}
		erased, hasLater := erasedVersions(b.Policy, item.State, cutoff, page.AsOf)
		if hasLater {
			result.NumSpared++
		}
		if batch.Items, err = s.appendDelete(batch.Items, b, item.Key, erased, page.AsOf); err != nil {
			return result, redactScanError(err)
		}
	}
	if req.IncludesLater {
		// While clients keep changing an item, a conditional delete would never succeed, and nor would one
		// that competes with their coordinator.
		ctx = WithContendedItem(ctx)
		for _, item := range batch.Items {
			item.Context = nil
		}
	}
	result.NumFound, result.Next = int64(len(batch.Items)), nextErasurePosition(req.Selection, &page)
	if !req.Apply {
		return result, nil
	}
	outcomes, _, err := s.deleteBatch(ctx, batch)
	if err == nil {
		var numDeleted uint64
		numDeleted, _, _, err = countDeletes(outcomes)
		result.NumDeleted = int64(numDeleted)
	}
	if err != nil {
		return result, redactScanError(err)
	}
	return result, nil
}

// countCanceledTotals counts the selected counters that still have the totals that were canceled by req.CanceledBy.
func countCanceledTotals(req erase.PageRequest, page *coordinator.Page) (numDeleted, numLive int64) {
	for _, item := range page.Items {
		switch {
		case !storage.HasPartitionPrefix(item.Key, req.Selection.Key), !item.State.HasCanceledTotals(req.CanceledBy):
		case item.State.LiveAt(page.AsOf):
			numLive++
		default:
			numDeleted++
		}
	}
	return numDeleted, numLive
}

// erasureRead returns the read of a page. Only owners know all items, so it is strict.
func erasureRead(req erase.PageRequest) (read coordinator.PageRequest, err error) {
	b := req.Bucket
	read = coordinator.PageRequest{
		Bucket: b.ID, Group: b.ReplicationGroup, R: ring.Majority, Policy: b.Policy, Strict: true, Sync: b.Sync,
		LimitItems: min(deletePageItems(b), req.MaxItems), LimitBytes: int64(min(admission.LargeMessageBytes, req.MaxBytes)),
		KeysOnly: true, MaySkipRepair: true,
	}
	if req.CanceledBy != 0 { // each owner purges on its own, and any of them can coordinate the next increment
		read.R, read.IncludesDead = ring.All, true
	}
	if req.Selection.IsPrefix {
		read.Start, read.End = storage.TokenRangeBounds(0, math.MaxUint64)
	} else if err := setQueryBounds(&read, b, &pb.QueryRequest{PartitionKey: req.Selection.Key}); err != nil {
		return read, err
	}
	if req.Start != nil {
		read.Start, read.Token = req.Start, ring.Token(binary.BigEndian.Uint64(req.Start))
	}
	return read, nil
}

// nextErasurePosition returns the start of the page after page, or nil if there is none.
func nextErasurePosition(selection archive.Selection, page *coordinator.Page) []byte {
	switch {
	case !page.Done:
		return append(bytes.Clone(page.LastKey), 0)
	case !selection.IsPrefix || page.PartitionEndToken == math.MaxUint64:
		return nil
	}
	start, _ := storage.TokenRangeBounds(uint64(page.PartitionEndToken)+1, math.MaxUint64)
	return start
}

// erasedVersions returns the part of a state to delete, and whether the state has a later value.
//
// Unlike a range delete, an erasure also removes the old siblings that a merge bucket hides behind a later value.
// A counter cannot be divided, because a later version includes the earlier increments.
func erasedVersions(policy causal.Policy, s causal.State, cutoff, now causal.HLC) (erased causal.State, hasLater bool) {
	isLater := func(v causal.Version) bool { return !v.IsErasedBy(cutoff) }
	hasLater = slices.ContainsFunc(s.Versions, func(v causal.Version) bool {
		return isLater(v) && !v.Tombstone && !v.Expired(now)
	})
	if hasLater && policy == causal.Counter {
		return causal.State{}, true
	}
	s.Versions = slices.DeleteFunc(slices.Clone(s.Versions), isLater)
	return s, hasLater
}
