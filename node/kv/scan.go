package kv

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	scanPageItems = 500 // maximum number of items in one Scan response
	// segmentStartToken is the resume token with which the scan of a segment must begin. Release 0.8 ignores the
	// segment, and would answer a request without a token with the whole bucket. It rejects this token, and also the
	// later ones, whose fingerprint covers the segment.
	segmentStartToken = "start"
)

// Scan streams a bucket or one segment of it, partition by partition.
func (s *Service) Scan(req *pb.ScanRequest, stream grpc.ServerStreamingServer[pb.ScanResponse]) error {
	// A scan has no overall deadline because it may run for long. readPage sets one per page.
	ctx := stream.Context()
	b, err := s.buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return err
	}
	if err := s.CheckNumberKeys(ctx, b, req.GetPrefix(), nil); err != nil {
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
	token, err := scan.selectSegment(req)
	if err != nil {
		return err
	}
	if more, err := scan.seek(token); err != nil || !more {
		return err
	}
	if scan.filter, err = newPrefixFilter(req.GetPrefix(), token, scan.progressAt(scan.startToken)); err != nil {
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
	segment              ring.Segment            // the part of the ring to scan
	pageTokenFingerprint []byte                  // hash that ties resume tokens to this bucket and segment
	keysOnly             bool                    // omit values and causal contexts
	filter               *prefixFilter           // nil if the scan has no prefix
	remainingItems       uint64                  // items left before the limit; 0 if there is no limit
	startToken           ring.Token              // ring token at which the next partition starts or resumes
	lastKey              []byte                  // key to resume after; nil to start at startToken
	stream               grpc.ServerStream
	reader               scanReader
}

// selectSegment sets the scan's segment, and returns the token at which to resume. That is empty only at the start of a
// scan without a segment.
func (s *scan) selectSegment(req *pb.ScanRequest) (resumeToken []byte, _ error) {
	s.segment, resumeToken = ring.WholeRing, req.GetResumeToken()
	if segment := req.GetSegment(); segment != nil {
		s.segment = ring.Segment{Index: int(segment.GetIndex()), Count: int(segment.GetCount())}
		if err := s.segment.Validate(); err != nil {
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "invalid segment: %v", err)
		}
		switch string(resumeToken) {
		case "":
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"a segment requires a resume token: set it to %q in the first request", segmentStartToken)
		case segmentStartToken:
			first, _ := s.segment.Range()
			resumeToken = scanTokenAt(s.bucket.ID, s.segment, first)
		}
	}
	s.pageTokenFingerprint = scanFingerprint(s.bucket.ID, s.segment)
	return resumeToken, nil
}

// seek moves the scan to the position in a resume token. more is false if that is the end of the segment.
func (s *scan) seek(resumeToken []byte) (more bool, _ error) {
	if len(resumeToken) == 0 {
		return true, nil
	}
	position, err := decodePageToken(s.pageTokenFingerprint, resumeToken)
	if err != nil || len(position) < 8 || !s.segment.Contains(tokenOf(position)) {
		fault := rpcerr.Invalid(pb.Reason_REASON_INVALID_PAGE_TOKEN,
			"the resume token is corrupt or belongs to a different bucket or segment; restart the scan without the token")
		// This tells a client that the node knows segments, so another node would reject the token too.
		fault.Metadata = map[string]string{"segment": s.segment.String()}
		return false, fault
	}
	s.lastKey, s.startToken = position, tokenOf(position)
	// The resume token marks the end of a ring partition. Skip to the next one, or a client
	// that reads one page per call would receive the same position forever.
	if bytes.Equal(position[8:], maxKeySuffix) {
		if _, last := s.segment.Range(); s.startToken == last {
			return false, nil
		}
		s.lastKey, s.startToken = nil, s.startToken+1
	}
	return true, nil
}

// sendPartition sends the items from the current position to the end of its ring partition. more is
// false once the scan reaches its item limit or the end of its segment.
func (s *scan) sendPartition(ctx context.Context) (more bool, err error) {
	_, last := s.segment.Range()
	read := s.pageRequest
	read.Token = s.startToken
	read.Start, read.End = storage.TokenRangeBounds(uint64(s.startToken), uint64(last))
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
			return page.PartitionEndToken < last, nil
		}
		if len(page.Items) == 0 { // every item was deleted or expired, so read further ahead
			read.OverfetchItems = min(max(8*read.OverfetchItems, read.LimitItems), maxQueryLimit)
		}
		resumeAfter(&read, page.LastKey)
		// The partition may have been split during the scan. Route the next page by the last key
		// read, which may now lie in a different partition.
		read.Token = tokenOf(page.LastKey)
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
	reply := &pb.ScanResponse{Items: items}
	reply.ResumeToken, reply.Progress = s.positionAfter(page)
	return page, len(items), s.stream.SendMsg(call.WrapReply(reply, admission.SlowReaderTimeout))
}

// readPage reads one page of the scan from the replicas. Each page has its own timeout.
func (s *scan) readPage(call *admission.Call, read coordinator.PageRequest) (coordinator.Page, error) {
	ctx, cancel := context.WithTimeout(call, s.kv.cfg.RequestTimeout)
	defer cancel()
	start := time.Now()
	page, err := s.reader.read(ctx, read, s.remainingItems)
	_, last := s.segment.Range()
	page.PartitionEndToken = min(page.PartitionEndToken, last)        // a segment can end within a partition
	if s.kv.clusterMetadata.Snapshot().IsBucketDropped(s.bucket.ID) { // its remaining pages would be empty
		err = &rpcerr.Fault{Code: codes.NotFound, Reason: pb.Reason_REASON_UNKNOWN_BUCKET,
			Message: "bucket " + rpcerr.QuoteTruncated(s.bucket.Name) + " was dropped during the scan"}
	}
	s.kv.explainer.recordTrace(ctx, page.Trace, false)
	s.kv.gate.ReportIfSlowOrTraced(call, "scan", &pb.ScanRequest{Bucket: s.bucket.Name}, start, err)
	return page, err
}

// tokenOf returns the ring token with which a range key or a scan position begins.
func tokenOf(position []byte) ring.Token { return ring.Token(binary.BigEndian.Uint64(position)) }

// progressAt returns the fraction of the segment that precedes a token.
func (s *scan) progressAt(token ring.Token) float64 {
	first, last := s.segment.Range()
	return float64(token-first) / (float64(last-first) + 1)
}

// positionAfter returns the resume token and the progress of a scan that has sent page.
func (s *scan) positionAfter(page coordinator.Page) (resumeToken []byte, progress float64) {
	if !page.Done {
		return encodePageToken(s.pageTokenFingerprint, page.LastKey), s.progressAt(tokenOf(page.LastKey))
	}
	progress = 1
	if _, last := s.segment.Range(); page.PartitionEndToken < last {
		progress = s.progressAt(page.PartitionEndToken + 1)
	}
	return encodePageToken(s.pageTokenFingerprint, partitionEndPosition(page)), progress
}

// scanFingerprint returns the hash that ties a resume token to scans of one segment of a bucket.
func scanFingerprint(bucket uint64, segment ring.Segment) []byte {
	input := binary.BigEndian.AppendUint64([]byte("scan"), bucket)
	if segment != ring.WholeRing {
		input = append(input, segment.String()...)
	}
	sum := sha256.Sum256(input)
	return sum[:fingerprintSize]
}
