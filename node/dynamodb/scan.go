package dynamodb

import (
	"context"
	"math/bits"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/expr"
	"github.com/starling-db/starling/node/kv"
	"github.com/starling-db/starling/ring"
)

type scanInput struct {
	pageParams
	ScanFilter    map[string]expr.Comparison
	Segment       *int32 `check:"min=0"`
	TotalSegments *int32 `check:"min=1,max=1000000"`
}

// segment is one worker's share of a parallel Scan. The hash ring is divided into total equal
// ranges, and number is the 0-based index of this range.
type segment struct{ number, total uint64 }

func (in *scanInput) segment() (segment, error) {
	switch {
	case in.Segment == nil && in.TotalSegments == nil:
		return segment{0, 1}, nil
	case in.Segment == nil || in.TotalSegments == nil || *in.Segment >= *in.TotalSegments:
		return segment{}, invalidf("Segment and TotalSegments must be given together, and Segment must be smaller")
	}
	return segment{uint64(*in.Segment), uint64(*in.TotalSegments)}, nil
}

// firstToken returns the segment's first position on the hash ring: number × 2⁶⁴ / total, rounded
// up.
func (s segment) firstToken() ring.Token {
	first, _ := bits.Div64(s.number, s.total-1, s.total)
	return ring.Token(first)
}

func (s segment) contains(token ring.Token) bool {
	number, _ := bits.Mul64(uint64(token), s.total)
	return number == s.number
}

// endsBefore reports whether a scan has passed the end of the segment. progress is the scan's
// position as a fraction of the hash ring, from 0 to 1.
func (s segment) endsBefore(progress float64) bool {
	const roundingMargin = 1e-12
	return progress > float64(s.number+1)/float64(s.total)+roundingMargin
}

func (r *request) scan(ctx context.Context, in *scanInput) (any, error) {
	seg, err := in.segment()
	if err != nil {
		return nil, err
	}
	parser := expr.NewParser(in.ExpressionAttributeNames, in.ExpressionAttributeValues)
	legacyFilter := parser.LegacyConditions("ScanFilter", in.ScanFilter, in.ConditionalOperator)
	p, err := r.newPage(ctx, &in.pageParams, parser, legacyFilter)
	switch {
	case err != nil:
		return nil, err
	case p.index != nil && !p.index.Local && seg.total == 1:
		return p.fillFromIndex(ctx, client.IndexRange{})
	case in.ExclusiveStartKey != nil && !seg.contains(ring.TokenOf(p.table.bucket.ID, p.startKey.Partition)):
		return nil, errStartKeyOutOfRange
	}
	// Scan the table itself. This also serves scans of a local index and parallel scans of a global
	// index, because Starling's indexes support neither consistent reads nor segments.
	return p.fill(ctx, p.scanSegment(ctx, seg), nil)
}

// scanSegment reads the table's items in seg that follow ExclusiveStartKey.
func (p *page) scanSegment(ctx context.Context, seg segment) clientPageSeq {
	ctx = p.withWantedBytes(ctx)
	bucketID := p.table.bucket.ID
	options := client.ScanOptions{Resume: kv.ScanTokenAt(bucketID, seg.firstToken())}
	if p.in.ExclusiveStartKey != nil {
		options.Resume = kv.ScanTokenAfter(bucketID, p.startKey.Partition, p.startKey.Sort)
	}
	// An index scan skips the items that are not in the index, so it may need to read more than
	// p.limit items from the table.
	if p.index == nil {
		options.Limit = p.limit
	}
	isOutside := func(item client.Item) bool { return !seg.contains(ring.TokenOf(bucketID, item.Key.Partition)) }
	pages := beyondLimit(options.Limit, options.Resume, func(limit int, resume []byte) clientPageSeq {
		return p.client.Scan(ctx, p.table.Name, client.ScanOptions{Limit: limit, Resume: resume})
	})
	return func(yield func(client.Page, error) bool) {
		for native, err := range pages {
			native.Items = slices.DeleteFunc(native.Items, isOutside)
			if !yield(native, err) || seg.endsBefore(native.Progress) {
				return
			}
		}
	}
}
