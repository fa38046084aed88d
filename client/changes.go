package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// WatchOptions select the changes that Watch returns. The zero value selects all changes of the bucket from now on.
type WatchOptions struct {
	// From is the time of the first changes: in most cases the Until that the program saved last. Changes are kept for 24 hours. The zero time
	// means now.
	From time.Time
	// Beginning first returns all items of the bucket, and then the changes. From must be zero.
	Beginning bool
	// Prefix selects only items whose partition keys begin with it.
	Prefix []byte
}

// Event is an item that was written, as it was at the end of that second.
type Event struct {
	Key Key
	// Versions are all versions of the item, in the order in which they were written. There is at least one. A deleted or expired version is a
	// tombstone. When a value expires later, there is no event for that: see Expires of the version.
	Versions []Version
	// Touched is the time of the latest Touch of these versions, or zero. Outside linear buckets a
	// Touch keeps the dots: of two events with the same Last, the one with the higher Touched is newer.
	Touched causal.HLC
}

// Value returns the value of the item. It returns ErrNotFound if the item was deleted or has expired, and ErrSiblings if it has several values.
func (e Event) Value() ([]byte, error) { return oneValue(e.Versions) }

// Last returns the Dot of the version that was written last. In a bucket that keeps the last write, an event is older than another one of the same
// item if its Last is lower.
func (e Event) Last() Dot {
	if len(e.Versions) == 0 {
		return Dot{}
	}
	return e.Versions[len(e.Versions)-1].Dot
}

// Changes are a part of a stream of changes.
type Changes struct {
	// Events belong to the caller. There may be none.
	Events []Event
	// Until is the From of a later Watch that continues here: all changes from before that time were returned. It is zero if there is no news
	// of that.
	Until time.Time
}

// Watch returns the items of a bucket that change, about a second after each write. The cluster must archive its changes. Every write that was
// acknowledged leads to an event with it, or with what replaced it. An event may come more than once, and older events may come after newer ones.
//
// The first Changes have no events: Until says where the stream starts. With Beginning they come after all items of the bucket.
// The stream ends only with an error, which comes with empty Changes. When a node fails or is
// partitioned from its peers, the stream continues on another node. It ends if no node can serve it
// within the timeout of a call, or if a changed item of a linearizable bucket has no quorum: resume
// later from the last Until. ErrWatchTooOld means that the changes are no longer kept, or that the
// bucket was re-created or restored since.
// Options: Timeout (of the start), and with Beginning those of Scan but WithResolver. R is then a quorum unless you set it.
func (c *Client) Watch(ctx context.Context, bucket string, w WatchOptions, opts ...CallOption) iter.Seq2[Changes, error] {
	supported := optTimeout
	if w.Beginning {
		supported = readOptions
	}
	o := supported.parse(opts)
	return func(yield func(Changes, error) bool) {
		s := changeStream{client: c, bucket: bucket, options: w, call: &o, opts: opts, pace: newBackoff()}
		defer s.close()
		if err := s.run(ctx, yield); err != nil {
			yield(Changes{}, err)
		}
	}
}

// changeStream is a stream of changes, and where to go on when it breaks.
type changeStream struct {
	client  *Client
	bucket  string
	options WatchOptions
	call    *callOptions
	opts    []CallOption
	pace    *backoff.ExponentialBackOff
	stream  grpc.ServerStreamingClient[pb.WatchResponse]
	addr    string             // of the node that the stream comes from
	cancel  context.CancelFunc // ends the stream
	token   uint64             // the number of the token that the stream showed
	// noQuorum counts the streams since the last new checkpoint that ended for lack of a quorum.
	noQuorum int
}

// maxNoQuorum is how many streams may fail to read an item of a linearizable bucket before Watch
// returns the error. A stream cannot pass that item, so retrying forever would hide the failure.
const maxNoQuorum = 3

// run yields changes until the caller has enough, or an error ends the stream.
func (s *changeStream) run(ctx context.Context, yield func(Changes, error) bool) error {
	if s.options.Beginning {
		if goOn, err := s.scan(ctx, yield); !goOn || err != nil {
			return err
		}
	}
	for {
		reply, err := s.next(ctx)
		if err != nil {
			return err
		}
		changes := changesFromProto(reply)
		if changes.Until.After(s.options.From) {
			s.noQuorum = 0
		}
		if !changes.Until.IsZero() {
			s.options.From = changes.Until
		}
		if (len(changes.Events) > 0 || !changes.Until.IsZero()) && !yield(changes, nil) {
			return nil
		}
	}
}

// scan yields all items of the bucket. The stream goes on from before that.
func (s *changeStream) scan(ctx context.Context, yield func(Changes, error) bool) (goOn bool, err error) {
	first, err := s.open(ctx)
	s.close()
	if err != nil {
		return false, err
	}
	// A quorum has all that was written before the stream begins, whatever the bucket's default is.
	opts := append(append([]CallOption{R(Quorum)}, s.opts...), WithResolver(nil))
	for page, err := range s.client.Scan(ctx, s.bucket, ScanOptions{}, opts...) {
		if err != nil {
			return false, err
		}
		var changes Changes
		for _, item := range page.Items {
			if bytes.HasPrefix(item.Key.Partition, s.options.Prefix) {
				changes.Events = append(changes.Events, Event{Key: item.Key, Versions: item.Versions})
			}
		}
		if len(changes.Events) > 0 && !yield(changes, nil) {
			return false, nil
		}
	}
	s.options.Beginning, s.options.From = false, time.UnixMilli(first.GetUntilMs())
	return true, nil
}

// next returns the next reply. When the stream breaks another node is asked to go on.
func (s *changeStream) next(ctx context.Context) (*pb.WatchResponse, error) {
	for {
		if s.stream == nil {
			return s.open(ctx)
		}
		reply, err := s.stream.Recv()
		if err == nil {
			s.pace.Reset()
			return reply, nil
		}
		s.close()
		if ctx.Err() != nil {
			return nil, contextError(ctx, "watch")
		}
		if errors.Is(err, io.EOF) {
			err = status.Error(codes.Unavailable, "the node ended the stream")
		}
		failed := attempt{err: newError("watch", s.addr, status.Convert(err)), sent: true}
		renewed := failed.err.Reason == reasonUnauthenticated && s.client.credential.another(s.token)
		if failed.err.Is(ErrQuorum) || failed.err.Reason == reasonDiskFull {
			s.noQuorum++
		}
		if failed.judge(kindRead) == final && !renewed || s.noQuorum == maxNoQuorum {
			return nil, failed.err
		}
		select {
		case <-time.After(s.pace.NextBackOff()):
		case <-ctx.Done():
			return nil, contextError(ctx, "watch")
		}
	}
}

// open opens the stream, and returns its first reply.
func (s *changeStream) open(ctx context.Context) (*pb.WatchResponse, error) {
	request := &pb.WatchRequest{Bucket: s.bucket, Prefix: s.options.Prefix, BeforeScan: s.options.Beginning}
	if !s.options.From.IsZero() {
		request.FromMs = s.options.From.UnixMilli()
	}
	op := call{op: "watch", to: target{bucket: s.bucket}, timeout: s.call.timeout, refused: s.call.refusedRead()}
	return invoke(ctx, s.client, op, func(tryCtx context.Context, e *endpoint, _ ...grpc.CallOption) (*pb.WatchResponse, error) {
		s.close()
		var streamCtx context.Context
		streamCtx, s.cancel = context.WithCancel(valuesOf{ctx, tryCtx})
		defer context.AfterFunc(tryCtx, s.cancel)() // only until the first reply has come
		s.token = s.client.credential.last()
		stream, err := e.kv.Watch(streamCtx, request)
		if err != nil {
			return nil, err
		}
		reply, err := stream.Recv()
		if err == nil {
			s.stream, s.addr = stream, e.addr
		}
		return reply, err
	})
}

// close ends the stream, if there is one.
func (s *changeStream) close() {
	if s.cancel != nil {
		s.cancel()
	}
	s.stream, s.cancel = nil, nil
}

func changesFromProto(r *pb.WatchResponse) (c Changes) {
	for _, change := range r.GetChanges() {
		key := Key{Partition: change.GetKey().GetPartitionKey(), Sort: change.GetKey().GetSortKey()}
		c.Events = append(c.Events, Event{
			Key: key, Versions: versionsFromProto(change.GetVersions()), Touched: causal.HLC(change.GetTouchedHlc()),
		})
	}
	c.Until = timeFromProto(r.GetUntilMs())
	return c
}
