package kv

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// prefixScanHeartbeat is how long a prefix scan reads without a response before it sends one
// anyway, so that the client does not time out and the caller's permission is checked again.
const prefixScanHeartbeat = 250 * time.Millisecond

// prefixFilter is the state of a scan that returns only the partition keys with a prefix.
//
// The caller may have no permission on the other keys, so responses must not depend on them. A
// resume token contains a key, and therefore points only at a matching item or at the end of a ring
// partition. Matching items are regrouped, because a caller that chooses its start positions could
// otherwise locate other keys by a binary search on the page boundaries.
type prefixFilter struct {
	prefix []byte
	// next is the response being assembled, and nextBytes is the size of its items. Between pages,
	// it is at most admission.LargeMessageBytes and so needs no memory quota.
	next      *pb.ScanResponse
	nextBytes int
	lastSent  time.Time
}

// newPrefixFilter returns the filter of a request, or nil if the request has no prefix.
func newPrefixFilter(req *pb.ScanRequest) (*prefixFilter, error) {
	if err := validateKeyPrefix(req.GetPrefix()); err != nil || len(req.GetPrefix()) == 0 {
		return nil, err
	}
	return &prefixFilter{
		prefix: req.GetPrefix(), next: &pb.ScanResponse{ResumeToken: req.GetResumeToken()}, lastSent: time.Now(),
	}, nil
}

func validateKeyPrefix(prefix []byte) error {
	if len(prefix) > storage.MaxPartitionKeyBytes {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the key prefix is too long: %d bytes (maximum %d)", len(prefix), storage.MaxPartitionKeyBytes)
	}
	return nil
}

// sendMatches is the form of sendPage for a scan with a prefix. It returns the unfiltered page and
// the number of matching items, some of which may be sent with a later page.
func (s *scan) sendMatches(
	call *admission.Call, read coordinator.PageRequest,
) (page coordinator.Page, matched int, err error) {
	f, sentLarge := s.filter, false
	defer func() {
		if err != nil || !sentLarge { // a large response releases the quota once it has been sent
			call.Quota.Release()
		}
	}()
	flush := func() error {
		reply := f.next
		sentLarge = sentLarge || f.nextBytes > admission.LargeMessageBytes
		f.next, f.nextBytes = &pb.ScanResponse{ResumeToken: reply.ResumeToken, Progress: reply.Progress}, 0
		f.lastSent = time.Now()
		return s.stream.SendMsg(call.WrapReply(reply, admission.SlowReaderTimeout))
	}
	if page, err = s.readPage(call, read); err != nil {
		return page, 0, s.redact(err)
	}
	for _, stored := range page.Items {
		item, size, err := s.matchItem(stored, &page)
		if err != nil {
			return page, 0, s.redact(err)
		}
		if item == nil {
			continue
		}
		if len(f.next.Items) == scanPageItems || f.nextBytes > 0 && f.nextBytes+size > admission.LargeMessageBytes {
			if err := flush(); err != nil {
				return page, 0, err
			}
		}
		f.next.Items, f.nextBytes = append(f.next.Items, item), f.nextBytes+size
		f.next.ResumeToken = encodePageToken(s.pageTokenFingerprint, stored.Key)
		f.next.Progress = float64(binary.BigEndian.Uint64(stored.Key)) / (1 << 64)
		if matched++; uint64(matched) == s.remainingItems {
			return page, matched, flush()
		}
	}
	if page.Done {
		position := partitionEndPosition(page)
		f.next.ResumeToken = encodePageToken(s.pageTokenFingerprint, position)
		f.next.Progress = scanProgress(position, page)
	}
	if page.Done || f.nextBytes > admission.LargeMessageBytes || time.Since(f.lastSent) >= prefixScanHeartbeat {
		err = flush()
	}
	return page, matched, err
}

// matchItem converts an item of page to a response item and returns its encoded size. The item is
// nil if its partition key lacks the scan's prefix.
func (s *scan) matchItem(stored coordinator.RangeItem, page *coordinator.Page) (_ *pb.Item, size int, _ error) {
	key, err := storage.ParseItemKey(s.bucket.ID, stored.Key)
	if err != nil || !bytes.HasPrefix(key.Partition, s.filter.prefix) {
		return nil, 0, err
	}
	single := coordinator.Page{Items: []coordinator.RangeItem{stored}, AsOf: page.AsOf}
	items, _, err := s.kv.pageToResponseItems(s.bucket, &single, s.keysOnly, &size)
	if err != nil {
		return nil, 0, err
	}
	return items[0], size, nil
}

// redact removes the details from the error of a page read, because they can describe an item
// outside the prefix, such as its size or the ring token of a corrupt record.
func (s *scan) redact(err error) error {
	f := rpcerr.From(err)
	if f.Reason == pb.Reason_REASON_UNKNOWN_BUCKET {
		return f
	}
	return &rpcerr.Fault{Code: f.Code, Reason: f.Reason, Message: fmt.Sprintf(
		"failed to read bucket %s; a scan without a prefix reports the details", rpcerr.QuoteTruncated(s.bucket.Name))}
}
