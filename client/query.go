package client

import (
	"bytes"
	"context"
	"iter"
	"slices"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Range selects items of one partition key by their sort keys. The zero Range selects all.
type Range struct {
	// From and To are the first and the last sort key. Both are included. nil: no limit.
	From, To []byte
	// Prefix selects only sort keys that begin with it.
	Prefix []byte
	// Limit is the maximum number of items. 0: no limit.
	Limit int
	// Reverse returns the items in descending order of their sort keys.
	Reverse bool
	// Resume is the token of an earlier page: the query continues after that page. From, To, Reverse and the partition key must be the
	// same.
	Resume []byte
}

// Page is a part of the items of a query or a scan. It may be empty.
type Page struct {
	// Items belong to the caller.
	Items []Item
	// Resume is a token to continue after this page: on any node, in another process, and at any later time. It is empty after the
	// last page of a query. If you save it, save separately that the query has ended, because an empty token starts from the
	// beginning.
	Resume []byte
	// Progress is the part of the bucket that a scan has read, 0 to 1. It is 0 in a query.
	Progress float64
	// Explain is set with the option WithExplain.
	Explain *Explain
}

// maxPage is the most items that a server puts on one page.
const maxPage = 10_000

// Query returns the items of one partition key, page by page, in the bytewise order of their sort keys. It ends with the first error,
// which comes with an empty Page. Options: R or Consistency, Sloppy, Strict, Timeout (of each page), WithResolver, WithExplain.
func (c *Client) Query(ctx context.Context, bucket string, partition []byte, r Range, opts ...CallOption) iter.Seq2[Page, error] {
	o := getOptions.parse(opts)
	return func(yield func(Page, error) bool) {
		limited, left := r.Limit > 0, max(r.Limit, 0)
		r.narrow()
		token := r.Resume
		for {
			request := &pb.QueryRequest{
				Bucket: bucket, PartitionKey: partition, From: r.From, To: r.To, Reverse: r.Reverse,
				Limit: uint32(min(left, maxPage)), PageToken: token, Options: o.read(c.datacenter),
			}
			page, sent, err := c.queryPage(ctx, request, r.Prefix, &o)
			if err != nil {
				yield(Page{}, err)
				return
			}
			if limited {
				left = max(left-sent, 0) // 0 on the wire is the server's own page size
			}
			token = page.Resume
			if !yield(page, nil) || len(token) == 0 || limited && left == 0 {
				return
			}
		}
	}
}

// narrow brings the bounds as near to the prefix as inclusive ones can be: the sort key that follows all those with the prefix
// may still be among them.
func (r *Range) narrow() {
	if len(r.Prefix) == 0 {
		return
	}
	if bytes.Compare(r.From, r.Prefix) < 0 {
		r.From = r.Prefix
	}
	next := bytes.TrimRight(r.Prefix, "\xff")
	if len(next) == 0 {
		return // nothing follows them
	}
	next = bytes.Clone(next)
	next[len(next)-1]++
	if r.To == nil || bytes.Compare(next, r.To) < 0 {
		r.To = next
	}
}

// queryPage asks for one page of items whose sort keys have a prefix. sent is how many the server put on it: a Resolver may have left
// out some.
func (c *Client) queryPage(ctx context.Context, request *pb.QueryRequest, prefix []byte, o *callOptions) (page Page, sent int, err error) {
	to := target{bucket: request.GetBucket(), partition: request.GetPartitionKey(), spread: true}
	reply, err := invoke(ctx, c, call{op: "query", to: to, timeout: o.timeout, refused: o.refusedRead()},
		func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.QueryResponse, error) {
			return e.kv.Query(ctx, request, opts...)
		})
	if err != nil {
		return Page{}, 0, err
	}
	items := slices.DeleteFunc(reply.GetItems(), func(item *pb.Item) bool { return !bytes.HasPrefix(item.GetKey().GetSortKey(), prefix) })
	return Page{
		Items:   c.resolverOf(request.GetBucket(), o).items("query", itemsFromProto(items)),
		Resume:  reply.GetNextPageToken(),
		Explain: explainFromProto(reply.GetExplain()),
	}, len(items), nil
}

// Items returns the single items of the pages of a query or a scan. It ends with the first error, which comes with an empty Item.
func Items(pages iter.Seq2[Page, error]) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for page, err := range pages {
			if err != nil {
				yield(Item{}, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
		}
	}
}

func itemsFromProto(items []*pb.Item) []Item {
	out := make([]Item, len(items))
	for i, item := range items {
		out[i] = itemFromProto(item)
	}
	return out
}
