package antientropy

import (
	"bytes"
	"context"
	"slices"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/storage"
)

// The initiator compares its items in pages. It keeps a page's records, so that it can merge into
// them and push them without a second read.
//
// The responder likewise sends states from the records that its scan has read, and keeps the records of its
// latest reply for the push that may follow. A kept record is read again only if it may have changed, and
// none of this work adds items to the item cache. Filling an empty replica thus reads about one record per
// item, and replacing outdated versions about two. The responder reads an item twice if it has answered
// another request before the push arrives, as it does for a distant initiator.
//
// An item's hash does not depend on its value, so both sides hash a large record from its summary (a copy
// without the values), and load the value only if the item differs.

// maxPageBytes ends a page. A larger record is not kept.
const maxPageBytes = 1 << 20

// itemSelection selects the items with keys in (after, through] in the Merkle tree leaves first through last.
type itemSelection struct {
	first, last    int
	after, through []byte   // either may be nil
	keys           [][]byte // if not nil, selects only these keys, which ascend
	mostDiffer     bool     // most values will be needed, so reading summaries first would save nothing
}

// keysThrough returns those of s.keys in (s.after, through]. through may be nil.
func (s itemSelection) keysThrough(through []byte) [][]byte {
	return slices.DeleteFunc(slices.Clone(s.keys), func(key []byte) bool {
		return bytes.Compare(key, s.after) <= 0 || through != nil && bytes.Compare(key, through) > 0
	})
}

// isEmpty reports whether s.after, which must not be nil, has reached the end of the selection.
func (s itemSelection) isEmpty() bool {
	return bytes.Equal(s.after, s.through) || s.keys != nil && bytes.Compare(s.after, s.keys[len(s.keys)-1]) >= 0
}

// listPage returns the first page of the local items in a scan, whether more may follow, and the bytes read.
func (sess *session) listPage(
	ctx context.Context, scan storage.LeafScan,
) (page []storage.LeafItem, more bool, read int, err error) {
	size := 0
	stats, err := sess.opts.Store.MerkleTrees().Scan(ctx, scan, func(item *storage.ScannedItem) (bool, error) {
		withRecord := !sess.scope.DryRun && item.RecordBytes() <= maxPageBytes
		page = append(page, item.Clone(withRecord))
		size += item.RecordBytes()
		more = len(page) >= sess.pageItems || size >= maxPageBytes
		return !more, nil
	})
	return page, more, stats.BytesRead, err
}

// loadDiffering adds their records to those differing items of a page that scan has listed from summaries.
// It returns the bytes that it read.
func (sess *session) loadDiffering(
	ctx context.Context, scan storage.LeafScan, page []storage.LeafItem, resp *peerpb.CompareItemsReply,
) (read int, err error) {
	scan.Keys, scan.UseSummaries = nil, false
	for _, item := range itemsMissingOnPeer(page, resp) {
		if item.IsRecordPending {
			scan.Keys = append(scan.Keys, item.Key)
		}
	}
	if len(scan.Keys) == 0 {
		return 0, nil
	}
	size := 0
	stats, err := sess.opts.Store.MerkleTrees().Scan(ctx, scan, func(item *storage.ScannedItem) (bool, error) {
		for !bytes.Equal(page[0].Key, item.Key) {
			page = page[1:]
		}
		page[0].Record = item.Clone(item.RecordBytes() <= maxPageBytes).Record
		size += item.RecordBytes()
		return size < maxPageBytes, nil // the records may have grown since they were listed
	})
	if stats.Damaged {
		sess.markPartitionUnresolved()
	}
	return stats.BytesRead, err
}

// coveredBy returns the items of a page that a reply covers. The next page lists the others again.
func coveredBy(resp *peerpb.CompareItemsReply, page []storage.LeafItem) []storage.LeafItem {
	for resp.Through != nil && len(page) > 0 && bytes.Compare(page[len(page)-1].Key, resp.Through) > 0 {
		page = page[:len(page)-1]
	}
	return page
}

// nextPageItems returns the limit on the items of the next page, given the last limit, page and reply.
// A page should be no longer than one reply covers, or its end is read twice.
func nextPageItems(limit int, page []storage.LeafItem, resp *peerpb.CompareItemsReply) int {
	if covered := len(coveredBy(resp, page)); covered < len(page) {
		return max(covered, 1)
	}
	size := 0
	for _, item := range resp.GetItems() {
		size += len(item.GetKey()) + len(item.GetState())
	}
	replyHadRoom := resp.Through == nil && 2*len(resp.GetItems()) <= maxBatchItems && 2*size <= maxBatchBytes
	if len(page) == limit && replyHadRoom {
		return min(2*limit, MaxHashesPerPage)
	}
	return limit
}
