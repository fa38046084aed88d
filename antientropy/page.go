package antientropy

import (
	"bytes"
	"context"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// The initiator compares its items in pages. It keeps a page's records, so that it can merge into
// them and push them without a second read.

// maxPageBytes ends a page. A larger record is not kept.
const maxPageBytes = scanBytesPerRequest

// listPage returns the first page of the local items in a scan, and reports whether more may follow.
func (sess *session) listPage(ctx context.Context, scan storage.LeafScan) (page []storage.LeafItem, more bool, err error) {
	size := 0
	_, err = sess.opts.Store.MerkleTrees().Scan(ctx, scan, func(item *storage.ScannedItem) (bool, error) {
		withRecord := !sess.scope.DryRun && item.RecordBytes() <= maxPageBytes
		page = append(page, item.Clone(withRecord))
		size += item.RecordBytes()
		more = len(page) >= sess.pageItems || size >= maxPageBytes
		return !more, nil
	})
	return page, more, err
}

// coveredBy returns the items of a page that a reply covers. The next page lists the others again.
func coveredBy(resp *pb.CompareItemsReply, page []storage.LeafItem) []storage.LeafItem {
	for resp.Through != nil && len(page) > 0 && bytes.Compare(page[len(page)-1].Key, resp.Through) > 0 {
		page = page[:len(page)-1]
	}
	return page
}

// nextPageItems returns the limit on the items of the next page, given the last limit, page and reply.
// A page should be no longer than one reply covers, or its end is read twice.
func nextPageItems(limit int, page []storage.LeafItem, resp *pb.CompareItemsReply) int {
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
