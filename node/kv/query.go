package kv

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Limits on range reads.
const (
	defaultQueryLimit = 1000  // items per response if the request sets no limit
	maxQueryLimit     = 10000 // highest item limit that a request may set
	// targetResponseBytes is the response size at which a query stops reading and replies. Each
	// replica reply holds at most admission.LargeMessageBytes bytes, or a single item.
	targetResponseBytes = 2 << 20
	// maxResponseBytes limits the encoded size of a response, unless it has a single item. At 3.5
	// MiB, it is below gRPC's default message limit of 4 MiB.
	maxResponseBytes = 7 << 19
	scanPageItems    = 500 // maximum number of items in one Scan response
	// maxPageTokenBytes is the maximum size of a page token: a checksum, a ring token, a partition
	// key and a sort key. Escaping may double the size of each key. The token of an index query
	// also holds a term (the encoded values of the indexed fields), whose terminators can follow its limit.
	maxPageTokenBytes = fingerprintSize + 8 + 2*(2*storage.MaxSortKeyBytes+2) + index.MaxTermBytes + 2*index.MaxFields + 1
	// maxQueryPages limits the pages that one query reads from the replicas when it finds few live
	// items. At the limit, or when the deadline may not allow another page, the query returns the
	// items found so far and a page token.
	maxQueryPages = 16
)

// Query returns items of one partition key in the order of their sort keys.
func (s *Service) Query(ctx context.Context, req *pb.QueryRequest) (*pb.QueryResponse, error) {
	b, err := s.buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return nil, err
	}
	if err := s.tables.checkRange(ctx, b, req); err != nil {
		return nil, err
	}
	limit, err := queryLimit(req)
	if err != nil {
		return nil, err
	}
	read, err := s.newRangeRead(b, req.GetOptions())
	if err != nil {
		return nil, err
	}
	if err := setQueryBounds(&read, b, req); err != nil {
		return nil, err
	}
	read.Reverse = req.GetReverse()
	read.Explain = req.GetOptions().GetExplain()
	read.KeysOnly = req.GetKeysOnly() || req.GetCountOnly()
	fingerprint := queryFingerprint(b.ID, req)
	if len(req.GetPageToken()) > 0 {
		read.IsScan = true
		if err := resumeFromToken(&read, fingerprint, req.GetPageToken()); err != nil {
			return nil, err
		}
	}
	return s.readQueryPages(ctx, b, read, limit, req.GetCountOnly(), fingerprint)
}

// readQueryPages reads pages from the replicas until they fill a response of up to limit items. With
// countOnly, the response has only their number.
func (s *Service) readQueryPages(
	ctx context.Context, b *metadata.Bucket, read coordinator.PageRequest, limit int, countOnly bool, fingerprint []byte,
) (*pb.QueryResponse, error) {
	resp := &pb.QueryResponse{}
	var last []byte               // last storage key read for the response
	var maxPageTime time.Duration // duration of the slowest page read so far
	maxUnreturned := s.maxUnreturnedBytes(ctx)
	if read.KeysOnly {
		read.LimitBytes = min(read.LimitBytes, int64(maxUnreturned))
	}
	for found, size, pageNum := 0, 0, 1; ; pageNum++ {
		start := time.Now()
		read.LimitItems = limit - found
		page, err := s.readRange(ctx, read)
		explain := s.explainer.recordTrace(ctx, page.Trace, read.Explain)
		// Return the partial result. If the error persists, the request for the next page reports
		// it.
		if err != nil && found > 0 {
			resp.NextPageToken = encodePageToken(fingerprint, last)
			return resp, nil
		}
		if err != nil {
			return nil, err
		}
		var items []*pb.Item
		truncated := false
		if countOnly {
			resp.Count += uint32(len(page.Items))
		} else if items, truncated, err = s.pageToResponseItems(b, &page, read.KeysOnly, &size); err != nil {
			return nil, err
		}
		found += len(page.Items)
		if len(items) > 0 || !truncated {
			last = page.LastKey
		}
		resp.Items, resp.Explain = append(resp.Items, items...), explain
		if page.Done {
			return resp, nil
		}
		maxPageTime = max(maxPageTime, time.Since(start))
		full := found >= limit || size >= responseTarget(ctx) ||
			size > admission.LargeMessageBytes && !s.gate.TryReserveMemory(ctx, size+admission.LargeMessageBytes)
		isCostly := admission.BytesRead(ctx)-size > maxUnreturned/2 // the next page would probably exceed the limit
		if truncated || full || isCostly || pageNum == maxQueryPages || deadlineWithin(ctx, 2*maxPageTime) {
			resp.NextPageToken = encodePageToken(fingerprint, last)
			return resp, nil
		}
		resumeAfter(&read, page.LastKey)
		read.LimitBytes = replicaLimit(ctx, read.LimitBytes, size)
		// Read further ahead if the range holds many deleted or expired items. A page that only reached its
		// size limit is no reason, because the next query would read the surplus again.
		if page.NumDead > read.OverfetchItems {
			read.OverfetchItems = min(max(8*read.OverfetchItems, read.LimitItems), maxQueryLimit)
		}
	}
}

// deadlineWithin reports whether the time left until ctx's deadline is shorter than the given
// duration. It returns false if ctx has no deadline.
func deadlineWithin(ctx context.Context, need time.Duration) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) < need
}

// queryLimit returns the maximum number of items in the response to req.
func queryLimit(req *pb.QueryRequest) (int, error) {
	switch limit := req.GetLimit(); {
	case limit == 0:
		return defaultQueryLimit, nil
	case limit > maxQueryLimit:
		return 0, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the query limit is too large: %d (maximum %d)", limit, maxQueryLimit)
	default:
		return int(limit), nil
	}
}

// newRangeRead returns the request parameters that all pages of a query or scan share.
func (s *Service) newRangeRead(b *metadata.Bucket, o *pb.ReadOptions) (coordinator.PageRequest, error) {
	r, err := s.resolveRequestLevel("R", o.GetR(), b.R, b.N, o.GetDatacenter())
	if err == nil {
		r, err = normalizeLinearizableLevel(b, r, true)
	}
	return coordinator.PageRequest{
		Bucket: b.ID, Group: b.ReplicationGroup, R: r, Policy: b.Policy, Strict: isStrict(b, o.GetMode()),
		Sync: b.Sync, LimitBytes: admission.LargeMessageBytes,
	}, err
}

// resumeFromToken narrows the key range of a page request, so that it continues after the key in a
// page token.
func resumeFromToken(read *coordinator.PageRequest, fingerprint, token []byte) error {
	last, err := decodePageToken(fingerprint, token)
	if err != nil {
		return err
	}
	return resumeWithinBounds(read, last)
}

// resumeWithinBounds is like resumeAfter for a key from a token, which a client may have forged.
func resumeWithinBounds(read *coordinator.PageRequest, last []byte) error {
	if bytes.Compare(last, read.Start) < 0 || bytes.Compare(last, read.End) >= 0 {
		return errInvalidPageToken
	}
	resumeAfter(read, last)
	return nil
}

// resumeAfter narrows the key range of a page request, so that it continues after the given key. A
// reverse read continues with smaller keys.
func resumeAfter(read *coordinator.PageRequest, last []byte) {
	if read.Reverse {
		read.End = last
		return
	}
	read.Start = append(bytes.Clone(last), 0)
}

// pageToResponseItems converts a page of a range read to response items and adds their encoded size
// to *size, the response size so far. With keysOnly it omits the values. It then omits the causal
// contexts too, because a context must cover only values that the client has seen. If the response
// would exceed maxResponseBytes, it truncates page in place and sets truncated.
func (s *Service) pageToResponseItems(
	b *metadata.Bucket, page *coordinator.Page, keysOnly bool, size *int,
) (out []*pb.Item, truncated bool, err error) {
	out = make([]*pb.Item, 0, len(page.Items))
	for i, item := range page.Items {
		workers.YieldPeriodically(i)
		key, err := storage.ParseItemKey(b.ID, item.Key)
		if err != nil {
			return nil, false, err
		}
		view, err := b.Policy.View(item.State, page.AsOf)
		if err != nil {
			return nil, false, err
		}
		pbItem := &pb.Item{
			Key:      &pb.ItemKey{PartitionKey: key.Partition, SortKey: key.Sort},
			Versions: visibleVersionsAt(view, page.AsOf),
		}
		if !keysOnly {
			pbItem.Context = s.encodeContextToken(b.Policy, key, item.State)
		} else {
			for _, v := range pbItem.Versions {
				v.Value = nil
			}
		}
		const tagBytes = 8 // upper bound on an item's protobuf tag and length prefix
		itemSize := proto.Size(pbItem) + tagBytes
		if *size > 0 && *size+itemSize > maxResponseBytes {
			page.Items, page.Done = page.Items[:i], false
			if i > 0 {
				page.LastKey = page.Items[i-1].Key
			}
			return out, true, nil
		}
		*size += itemSize
		out = append(out, pbItem)
	}
	return out, false, nil
}

// Scan streams a bucket, partition by partition.
func (s *Service) Scan(req *pb.ScanRequest, stream grpc.ServerStreamingServer[pb.ScanResponse]) error {
	// A scan has no overall deadline because it may run for long. readPage sets one per page.
	ctx := stream.Context()
	b, err := s.buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return err
	}
	read, err := s.newRangeRead(b, req.GetOptions())
	if err != nil {
		return err
	}
	read.KeysOnly = req.GetKeysOnly()
	read.IsScan = true
	if read.KeysOnly || len(req.GetPrefix()) > 0 {
		read.LimitBytes = min(read.LimitBytes, int64(s.maxUnreturnedBytes(ctx)))
	}
	scan := &scan{
		kv: s, bucket: b, pageRequest: read, keysOnly: req.GetKeysOnly(), remainingItems: req.GetLimit(),
		stream: stream, reader: scanReader{kv: s, hideGaps: len(req.GetPrefix()) > 0},
	}
	scan.pageTokenFingerprint = scanFingerprint(b.ID)
	if len(req.GetResumeToken()) > 0 {
		last, err := decodePageToken(scan.pageTokenFingerprint, req.GetResumeToken())
		if err != nil {
			return err
		}
		if len(last) < 8 {
			return rpcerr.Invalid(pb.Reason_REASON_INVALID_PAGE_TOKEN,
				"invalid resume token: the scan position is missing; restart the query without the token")
		}
		scan.lastKey = last
		scan.startToken = ring.Token(binary.BigEndian.Uint64(last))
		// The resume token marks the end of a ring partition. Skip to the next one, or a client
		// that reads one page per call would receive the same position forever.
		if bytes.Equal(last[8:], maxKeySuffix) {
			if scan.startToken == math.MaxUint64 {
				return nil
			}
			scan.lastKey, scan.startToken = nil, scan.startToken+1
		}
	}
	if scan.filter, err = newPrefixFilter(req, scan.startToken); err != nil {
		return err
	}
	for {
		if more, err := scan.sendPartition(ctx); err != nil || !more {
			return err
		}
	}
}

// scan is the state of one Scan call. It tracks its position by ring token rather than by partition
// number, because the number of partitions and their owners can change during the scan.
type scan struct {
	kv                   *Service
	bucket               *metadata.Bucket
	pageRequest          coordinator.PageRequest // settings shared by the reads of all pages
	pageTokenFingerprint []byte                  // hash that ties resume tokens to scans of this bucket
	keysOnly             bool                    // omit values and causal contexts
	filter               *prefixFilter           // nil if the scan has no prefix
	remainingItems       uint64                  // items left before the limit; 0 if there is no limit
	startToken           ring.Token              // ring token at which the next partition starts or resumes
	lastKey              []byte                  // key to resume after; nil to start at startToken
	stream               grpc.ServerStream
	reader               scanReader
}

// sendPartition sends the items from the current position to the end of its ring partition. more is
// false once the scan reaches its item limit or the end of the ring.
func (s *scan) sendPartition(ctx context.Context) (more bool, err error) {
	read := s.pageRequest
	read.Token = s.startToken
	read.Start, read.End = storage.TokenRangeBounds(uint64(s.startToken), math.MaxUint64)
	if s.lastKey != nil {
		resumeAfter(&read, s.lastKey)
		s.lastKey = nil
	}
	for {
		if err := admission.PaceRead(ctx); err != nil {
			return false, err
		}
		read.LimitItems = scanPageItems
		send := s.sendPage
		if s.filter != nil {
			send = s.sendMatches
		} else if s.remainingItems > 0 {
			read.LimitItems = int(min(s.remainingItems, scanPageItems))
		}
		page, sent, err := send(&admission.Call{Context: ctx}, read)
		if err != nil {
			return false, err
		}
		s.reader.recordReturned(sent)
		if s.remainingItems > 0 {
			if s.remainingItems -= uint64(sent); s.remainingItems == 0 {
				return false, nil
			}
		}
		if page.Done {
			s.startToken = page.PartitionEndToken + 1
			return page.PartitionEndToken < math.MaxUint64, nil
		}
		if len(page.Items) == 0 { // every item was deleted or expired, so read further ahead
			read.OverfetchItems = min(max(8*read.OverfetchItems, read.LimitItems), maxQueryLimit)
		}
		resumeAfter(&read, page.LastKey)
		// The partition may have been split during the scan. Route the next page by the last key
		// read, which may now lie in a different partition.
		read.Token = ring.Token(binary.BigEndian.Uint64(page.LastKey))
	}
}

// maxKeySuffix is a key suffix that sorts after every key with the same ring token.
var maxKeySuffix = []byte{0xff, 0xff}

// partitionEndPosition returns a key that sorts after all items in the ring partition that page was
// read from. A scan that resumes from this key starts at the next partition.
func partitionEndPosition(page coordinator.Page) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(page.PartitionEndToken)), maxKeySuffix...)
}

// sendPage reads one page, sends its items and returns their count. It also sends empty pages,
// which report the scan's progress to the client.
func (s *scan) sendPage(
	call *admission.Call, read coordinator.PageRequest,
) (page coordinator.Page, sent int, err error) {
	defer func() {
		if err != nil {
			call.MemoryQuota.Release()
		}
	}()
	if page, err = s.readPage(call, read); err != nil {
		return page, 0, err
	}
	size := 0
	items, _, err := s.kv.pageToResponseItems(s.bucket, &page, s.keysOnly, &size)
	if err != nil {
		return page, 0, err
	}
	// A drill's marker lacks the format of the bucket's values, so a reader that decodes them would fail.
	items = slices.DeleteFunc(items, func(i *pb.Item) bool { return archive.IsDrillMarker(i.GetKey().GetPartitionKey()) })
	position := page.LastKey
	if page.Done {
		position = partitionEndPosition(page)
	}
	reply := &pb.ScanResponse{
		Items: items, ResumeToken: encodePageToken(s.pageTokenFingerprint, position),
		Progress: scanProgress(position, page),
	}
	return page, len(items), s.stream.SendMsg(call.WrapReply(reply, admission.SlowReaderTimeout))
}

// readPage reads one page of the scan from the replicas. Each page has its own timeout.
func (s *scan) readPage(call *admission.Call, read coordinator.PageRequest) (coordinator.Page, error) {
	ctx, cancel := context.WithTimeout(call, s.kv.cfg.RequestTimeout)
	defer cancel()
	start := time.Now()
	page, err := s.reader.read(ctx, read, s.remainingItems)
	if s.kv.clusterMetadata.Snapshot().IsBucketDropped(s.bucket.ID) { // its remaining pages would be empty
		err = &rpcerr.Fault{Code: codes.NotFound, Reason: pb.Reason_REASON_UNKNOWN_BUCKET,
			Message: "bucket " + rpcerr.QuoteTruncated(s.bucket.Name) + " was dropped during the scan"}
	}
	s.kv.explainer.recordTrace(ctx, page.Trace, false)
	s.kv.gate.ReportIfSlowOrTraced(call, "scan", &pb.ScanRequest{Bucket: s.bucket.Name}, start, err)
	return page, err
}

// scanProgress returns the fraction of the ring, from 0 to 1, that a scan has covered after page.
func scanProgress(position []byte, page coordinator.Page) float64 {
	if page.Done {
		return (float64(page.PartitionEndToken) + 1) / (1 << 64)
	}
	return float64(binary.BigEndian.Uint64(position)) / (1 << 64)
}

// fingerprintSize is the size of a query fingerprint (a hash of the query's parameters) and of a
// page token's checksum. A page token consists of checksum(fingerprint, position) followed by the
// position. A token that is corrupt or belongs to another query is therefore rejected instead of
// skipping items.

const fingerprintSize = 16

// queryFingerprint hashes a query's bucket, key range and direction. The hash ties a page token to
// the query that issued it.
func queryFingerprint(bucket uint64, req *pb.QueryRequest) []byte {
	h := sha256.New()
	writeField := func(b []byte, set bool) {
		var head [9]byte
		binary.BigEndian.PutUint64(head[:], uint64(len(b)))
		if set {
			head[8] = 1
		}
		h.Write(head[:])
		h.Write(b)
	}
	writeField(binary.BigEndian.AppendUint64([]byte("query"), bucket), true)
	writeField(req.GetPartitionKey(), true)
	writeField(req.From, req.From != nil)
	writeField(req.To, req.To != nil)
	writeField(nil, req.GetReverse())
	return h.Sum(nil)[:fingerprintSize]
}

// scanFingerprint returns the hash that ties a resume token to scans of one bucket.
func scanFingerprint(bucket uint64) []byte {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte("scan"), bucket))
	return sum[:fingerprintSize]
}

// encodePageToken returns a page token: a checksum followed by position, the key to resume after.
// The checksum also covers fingerprint, the hash of the query's parameters.
func encodePageToken(fingerprint, position []byte) []byte {
	sum := sha256.Sum256(append(bytes.Clone(fingerprint), position...))
	return append(sum[:fingerprintSize:fingerprintSize], position...)
}

// decodePageToken returns the key to resume after. It fails if the token is corrupt or was issued
// for a query with a different fingerprint.
func decodePageToken(fingerprint, token []byte) (position []byte, err error) {
	if len(token) > fingerprintSize && len(token) <= maxPageTokenBytes &&
		bytes.Equal(token, encodePageToken(fingerprint, token[fingerprintSize:])) {
		return token[fingerprintSize:], nil
	}
	return nil, errInvalidPageToken
}

var errInvalidPageToken = rpcerr.Invalid(pb.Reason_REASON_INVALID_PAGE_TOKEN,
	"the resume token is corrupt or belongs to a different query; restart the query without the token")
