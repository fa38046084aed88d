package antientropy

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/starling-db/starling/internal/protocol/merkle"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

const (
	// maxScansPerRange bounds the attempts to divide or sum one range, each of which reads a part of
	// it. Without a bound, two sessions could evict each other's chunks forever.
	maxScansPerRange = 1024
	// scanBytesPerRequest is the amount of reading that the throttle counts as one request.
	scanBytesPerRequest = 1 << 20
)

// bucketsHash returns CompareRootsReply.BucketsHash. A comparison by bucket would overlook a bucket
// that only the responder knows, so it requires equal hashes.
func (s SharedReplicationGroup) bucketsHash() uint64 {
	var ids []byte
	for _, bucket := range s.Buckets {
		ids = binary.BigEndian.AppendUint64(ids, bucket)
	}
	return merkle.HashItem(ids, nil).A | 1
}

// rangeSum is one replica's sum of a key range. An unknown sum equals no other.
type rangeSum struct {
	storage.Leaf
	known bool
}

func (s rangeSum) matches(o rangeSum) bool { return s.known && o.known && s.Hash == o.Hash }

// compareRanges returns the ranges that may differ. A range is equal if the peer's sum matches the
// local one before or after the request. Either way, both replicas held the same items at some time
// during the session, so each has every write that the other had when the session began.
func (sess *session) compareRanges(
	ctx context.Context, shared SharedReplicationGroup, ranges []storage.KeyRange,
) (diffs []difference, err error) {
	sumLocal := sess.opts.Store.MerkleTrees().SumRanges
	before, err := sess.collectSums(ctx, ranges, sumLocal)
	if err != nil {
		return nil, err
	}
	remote, err := sess.collectSums(ctx, ranges,
		func(ctx context.Context, ranges []storage.KeyRange) ([]storage.Leaf, int, error) {
			return sess.sumRemote(ctx, sess.newRangesRequest(shared, ranges))
		})
	if err != nil {
		return nil, err
	}
	after, err := sess.collectSums(ctx, ranges, sumLocal)
	if err != nil {
		return nil, err
	}
	for i, r := range ranges {
		if !remote[i].matches(before[i]) && !remote[i].matches(after[i]) {
			diffs = append(diffs, difference{r, after[i], remote[i]})
		}
	}
	return diffs, nil
}

// collectSums returns one sum per range. sum behaves like storage.MerkleTrees.SumRanges.
func (sess *session) collectSums(
	ctx context.Context, ranges []storage.KeyRange,
	sum func(context.Context, []storage.KeyRange) ([]storage.Leaf, int, error),
) ([]rangeSum, error) {
	all := make([]rangeSum, 0, len(ranges))
	for attempts := 1; len(all) < len(ranges); attempts++ {
		sums, read, err := sum(ctx, ranges[len(all):])
		if err != nil {
			return nil, err
		}
		for _, s := range sums {
			all = append(all, rangeSum{s, true})
		}
		switch {
		case len(sums) > 0:
			attempts = 0
		case read == 0 || attempts >= maxScansPerRange:
			all = append(all, rangeSum{})
		}
		if err := sess.yieldAfterScan(ctx, read); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// yieldAfterScan charges the bytes that either replica read for new chunks to the throttle.
func (sess *session) yieldAfterScan(ctx context.Context, read int) error {
	for range read / scanBytesPerRequest {
		if err := sess.yieldToForeground(ctx); err != nil {
			return err
		}
	}
	return nil
}

// newRangesRequest returns a request for as many of the first ranges as fit in one message.
func (sess *session) newRangesRequest(shared SharedReplicationGroup, ranges []storage.KeyRange) *pb.CompareRanges {
	req := &pb.CompareRanges{
		N: uint32(shared.Group), Partition: uint32(sess.currentPartition), BucketId: sess.scope.Bucket,
	}
	size := 0
	for _, r := range ranges {
		if len(req.Ranges) == MaxRangesPerRequest || size >= maxBatchBytes {
			break
		}
		size += len(r.After) + len(r.Through)
		req.Ranges = append(req.Ranges, &pb.ComparedRange{
			BucketId: r.Bucket, Leaf: uint32(r.Leaf), After: []byte(r.After), Through: []byte(r.Through),
		})
	}
	return req
}

func (sess *session) callRanges(ctx context.Context, req *pb.CompareRanges) (*pb.CompareRangesReply, error) {
	reply, err := sess.opts.Peer.Call(ctx, sess.peer, sess.plan.Epoch, &pb.PeerRequest{
		Body: &pb.PeerRequest_CompareRanges{CompareRanges: req},
	})
	if err != nil {
		return nil, err
	}
	resp := reply.GetCompareRanges()
	if resp == nil {
		return nil, errReplyMismatch
	}
	if resp.GetSlow() {
		sess.opts.Budget.ReportPeerClientsSlow()
	}
	return resp, nil
}

func (sess *session) sumRemote(ctx context.Context, req *pb.CompareRanges) (sums []storage.Leaf, read int, err error) {
	resp, err := sess.callRanges(ctx, req)
	if err != nil {
		return nil, 0, err
	}
	hashes, err := merkle.DecodeHashes(resp.GetSums())
	if err != nil || len(hashes) != len(resp.GetItems()) || len(hashes) > len(req.Ranges) {
		return nil, 0, fmt.Errorf("%w: got %d bytes of hashes and %d item counts for %d key ranges",
			ErrInvalidMessage, len(resp.GetSums()), len(resp.GetItems()), len(req.Ranges))
	}
	for i, hash := range hashes {
		sums = append(sums, storage.Leaf{Hash: hash, Items: resp.GetItems()[i]})
	}
	const maxPlausibleRead = 1 << 30
	return sums, int(min(resp.GetBytesRead(), maxPlausibleRead)), nil
}

// CompareRanges returns the sums of key ranges, or verifies them if req.Verify is set.
func (a Responder) CompareRanges(ctx context.Context, req *pb.CompareRanges) (*pb.CompareRangesReply, error) {
	if _, err := a.findGroup(req, req.GetPartition()); err != nil {
		return nil, err
	}
	ranges, err := decodeRanges(a.Plan, req)
	if err != nil {
		return nil, err
	}
	if req.GetVerify() {
		for _, r := range ranges {
			if _, err := a.Store.MerkleTrees().VerifyRange(ctx, r); err != nil {
				return nil, err
			}
		}
		return new(pb.CompareRangesReply), nil
	}
	sums, read, err := a.Store.MerkleTrees().SumRanges(ctx, ranges)
	if err != nil {
		return nil, err
	}
	reply := &pb.CompareRangesReply{BytesRead: uint64(read)}
	for _, s := range sums {
		reply.Sums = merkle.AppendHashes(reply.Sums, s.Hash)
		reply.Items = append(reply.Items, s.Items)
	}
	return reply, nil
}

// decodeRanges validates the ranges of req. It accepts any bucket, so that dropping a bucket does
// not fail the sessions in flight.
func decodeRanges(plan SyncPlan, req *pb.CompareRanges) (ranges []storage.KeyRange, err error) {
	if n := len(req.GetRanges()); n > MaxRangesPerRequest {
		return nil, fmt.Errorf("%w: too many key ranges: %d (maximum %d)", ErrInvalidMessage, n, MaxRangesPerRequest)
	}
	first, count := leafRange(plan, int(req.GetPartition()))
	for _, m := range req.GetRanges() {
		r := storage.KeyRange{
			Bucket: m.GetBucketId(), Leaf: int(m.GetLeaf()), After: string(m.GetAfter()), Through: string(m.GetThrough()),
		}
		if r.Leaf < first || r.Leaf >= first+count {
			return nil, fmt.Errorf("%w: Merkle tree leaf %d is not in partition %d",
				ErrInvalidMessage, r.Leaf, req.GetPartition())
		}
		if r.Through != "" && r.After >= r.Through {
			return nil, fmt.Errorf("%w: invalid key range: the end key must be greater than the start key",
				ErrInvalidMessage)
		}
		ranges = append(ranges, r)
	}
	return ranges, nil
}
