package client

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// WatchOptions configures [Client.Watch]. The zero value selects all changes to the bucket from now
// on.
type WatchOptions struct {
	// From is the time at which the change feed starts, typically the last [Changes.Until] that the
	// program saved. The zero time means now. Changes are retained for 24 hours.
	From time.Time
	// If Beginning is true, the feed first returns all existing items in the bucket and then
	// follows its changes. From must be zero in that case.
	Beginning bool
	// Prefix restricts the feed to partition keys with this prefix.
	Prefix []byte
	// Resume continues the scan of existing items after the batch that returned this token
	// ([Changes.Resume]). It requires Beginning, and the Prefix of the interrupted feed.
	Resume []byte `json:",omitempty"`
}

// Event reports a write to an item. It holds the item's state at the end of the second in which the
// write occurred.
type Event struct {
	// Key is the item's key.
	Key Key
	// Versions holds all versions of the item, oldest first, and is never empty. Deleted and
	// expired versions appear as tombstones. No event is sent when a value expires later; use
	// [Version.Expires] to track expiration.
	Versions []Version
	// Touched is when [Client.Touch] last changed the TTL of these versions, or zero if it never
	// did. Except in linearizable buckets, Touch creates no new version, so the events before and
	// after it have the same [Event.Last]. Of two such events, the one with the higher Touched is
	// newer.
	Touched causal.HLC
}

// Value returns the item's value. It returns [ErrNotFound] if the item was deleted or has expired,
// and [ErrSiblings] if it has more than one value.
func (e Event) Value() ([]byte, error) { return singleValue(e.Versions) }

// Last returns the Dot of the newest version. In a last-write-wins bucket, use this Dot to order an
// item's events: the event with the lower Dot is older.
func (e Event) Last() Dot {
	if len(e.Versions) == 0 {
		return Dot{}
	}
	return e.Versions[len(e.Versions)-1].Dot
}

// Changes is a batch of events from a change feed.
type Changes struct {
	// Events holds the events and may be empty. The caller may retain and modify them.
	Events []Event
	// Until is a checkpoint: all changes before this time have been delivered, except those on
	// unreachable nodes, which arrive later, even in a resumed feed. Pass it as [WatchOptions.From]
	// to resume the feed. It is zero if the batch carries no checkpoint.
	Until time.Time
	// Resume is a token for [WatchOptions.Resume]. Only batches of existing items have one.
	Resume []byte `json:",omitempty"`
}

// Watch returns an iterator over a bucket's change feed. Events arrive about one second after each
// write. Archiving must be enabled in the cluster.
//
// Delivery is at least once: every acknowledged write produces an event that contains the write or
// a version that replaced it. Events may be duplicated and may arrive out of order.
//
// The first batch has no events, and its [Changes.Until] marks the start of the feed. If
// [WatchOptions.Beginning] is set, the existing items are delivered before that batch.
//
// If a node fails or is partitioned from its peers, the feed resumes on another node. The feed ends
// only with an error, which is yielded with an empty [Changes]. That happens if no node can serve
// the feed within the call timeout, or if a changed item in a linearizable bucket has no quorum; in
// both cases, resume later from the last checkpoint. [ErrWatchTooOld] means that the changes are no
// longer retained, or that the bucket has since been re-created or restored.
//
// Supported options: [Timeout], which limits opening the feed. With Beginning, Watch also supports
// the options of [Client.Scan] except [WithResolver], and [R] defaults to [Quorum].
func (c *Client) Watch(
	ctx context.Context, bucket string, w WatchOptions, opts ...CallOption,
) iter.Seq2[Changes, error] {
	supported := optTimeout
	if w.Beginning {
		supported = readOptions
	}
	o := supported.parse(opts)
	return func(yield func(Changes, error) bool) {
		s := changeStream{client: c, bucket: bucket, options: w, callOpts: &o, rawCallOpts: opts, backoff: newBackoff()}
		defer s.close()
		if err := s.run(ctx, yield); err != nil {
			yield(Changes{}, err)
		}
	}
}

// changeStream holds the stream of a change feed and the position at which to resume if the stream
// breaks.
type changeStream struct {
	client      *Client
	bucket      string
	options     WatchOptions
	callOpts    *callOptions
	rawCallOpts []CallOption // the caller's options, passed on to the initial Scan
	backoff     retryBackoff
	stream      grpc.ServerStreamingClient[pb.WatchResponse]
	addr        string             // the node that last served the stream; empty at first
	cancel      context.CancelFunc // closes the stream
	// quorumFailures counts the streams that ended with a quorum or disk-full error. It is reset
	// whenever the feed's checkpoint advances.
	quorumFailures int
}

// maxQuorumFailures is the number of quorum failures after which Watch returns the error. In a
// linearizable bucket, the feed must read each changed item from a quorum, and cannot skip an item.
// Retrying forever would stall the feed and hide the failure.
const maxQuorumFailures = 3

// run yields changes until the caller stops iterating or an error ends the feed.
func (s *changeStream) run(ctx context.Context, yield func(Changes, error) bool) error {
	if s.options.Beginning || len(s.options.Resume) > 0 {
		if proceed, err := s.yieldExistingItems(ctx, yield); !proceed || err != nil {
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
			s.quorumFailures = 0
		}
		if !changes.Until.IsZero() {
			s.options.From = changes.Until
		}
		if (len(changes.Events) > 0 || !changes.Until.IsZero()) && !yield(changes, nil) {
			return nil
		}
	}
}

// yieldExistingItems yields all items in the bucket, and sets the feed to start at a time before
// the scan.
func (s *changeStream) yieldExistingItems(
	ctx context.Context, yield func(Changes, error) bool,
) (proceed bool, err error) {
	position, err := s.startScan(ctx)
	if err != nil {
		return false, err
	}
	// Scan at Quorum, whatever the bucket's default level, so that the scan sees all writes made
	// before the feed starts.
	opts := append(append([]CallOption{R(Quorum)}, s.rawCallOpts...), WithResolver(nil))
	scan := ScanOptions{Prefix: s.options.Prefix, Resume: position.scanToken}
	for page, err := range s.client.Scan(ctx, s.bucket, scan, opts...) {
		if err != nil {
			return false, err
		}
		position.scanToken = page.Resume
		changes := Changes{Resume: position.encode()}
		for _, item := range page.Items {
			changes.Events = append(changes.Events, Event{Key: item.Key, Versions: item.Versions})
		}
		if len(changes.Events) > 0 && !yield(changes, nil) {
			return false, nil
		}
	}
	s.options.Beginning, s.options.From = false, time.UnixMilli(position.feedStartMs)
	return true, nil
}

// startScan returns the position at which the scan of existing items starts. It opens the feed to
// learn its start time or, for a resumed scan, to check that the feed can still start at that time.
func (s *changeStream) startScan(ctx context.Context) (feedScanPosition, error) {
	defer s.close()
	if len(s.options.Resume) == 0 {
		first, err := s.open(ctx, s.callOpts.timeout)
		return feedScanPosition{feedStartMs: first.GetUntilMs()}, err
	}
	position, ok := decodeFeedScanPosition(s.options.Resume)
	if !ok || !s.options.Beginning || !s.options.From.IsZero() {
		return position, invalidOptionError("INVALID_PAGE_TOKEN",
			"the resume token must come from an earlier feed, and both feeds must start at the beginning").withOp("watch")
	}
	s.options.Beginning = false
	s.options.From = time.UnixMilli(position.feedStartMs)
	_, err := s.open(ctx, s.callOpts.timeout)
	return position, err
}

// feedScanPosition is the content of [Changes.Resume], which is encoded as:
//
//	format(1) feedStartMs(8) scanToken
type feedScanPosition struct {
	feedStartMs int64 // the Unix time from which changes follow the scan
	scanToken   []byte
}

const feedScanPositionFormat = 1

func (p feedScanPosition) encode() []byte {
	if len(p.scanToken) == 0 {
		return nil
	}
	b := binary.BigEndian.AppendUint64([]byte{feedScanPositionFormat}, uint64(p.feedStartMs))
	return append(b, p.scanToken...)
}

func decodeFeedScanPosition(b []byte) (p feedScanPosition, ok bool) {
	const headerSize = 9
	if len(b) <= headerSize || b[0] != feedScanPositionFormat {
		return p, false
	}
	p.feedStartMs = int64(binary.BigEndian.Uint64(b[1:]))
	p.scanToken = b[headerSize:]
	return p, p.feedStartMs > 0
}

// next returns the next reply. If the stream breaks, it resumes on another node.
func (s *changeStream) next(ctx context.Context) (*pb.WatchResponse, error) {
	for {
		if s.stream == nil && s.addr == "" {
			return s.open(ctx, s.callOpts.timeout)
		} else if s.stream == nil {
			return s.reopen(ctx)
		}
		reply, err := s.stream.Recv()
		if err == nil {
			s.backoff.reset()
			return reply, nil
		}
		s.close()
		if ctx.Err() != nil {
			return nil, contextError(ctx, "watch")
		}
		if errors.Is(err, io.EOF) {
			err = status.Error(codes.Unavailable, "the node closed the stream")
		}
		failed := failedAttempt{err: newError("watch", s.addr, status.Convert(err)), maybeSent: true}
		if failed.err.Is(ErrQuorum) || failed.err.Reason == reasonDiskFull {
			s.quorumFailures++
		}
		isFinal := failed.retryActionFor(kindRead) == noRetry && !s.client.shouldReopen(failed.err)
		if isFinal || s.quorumFailures == maxQuorumFailures {
			return nil, failed.err
		}
		select {
		case <-time.After(s.backoff.next()):
		case <-ctx.Done():
			return nil, contextError(ctx, "watch")
		}
	}
}

// reopen reconnects a change feed after its stream broke. While nodes are unavailable, it retries
// until the call timeout, regardless of the attempt limit. A Client created by Gateway does not
// keep retrying: it runs inside its only node, and would delay that node's shutdown.
func (s *changeStream) reopen(ctx context.Context) (*pb.WatchResponse, error) {
	deadline := s.client.opts.callDeadline(ctx, s.callOpts.timeout, time.Now())
	for {
		reply, err := s.open(ctx, max(time.Until(deadline), time.Nanosecond))
		e, failed := errors.AsType[*Error](err)
		wait := s.backoff.next()
		if !failed || s.client.isGateway || e.Code != codes.Unavailable || e.Is(ErrQuorum) || e.Is(ErrPermission) ||
			time.Until(deadline) <= 2*wait {
			return reply, err
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, contextError(ctx, "watch")
		}
	}
}

// open opens the stream and returns its first reply.
func (s *changeStream) open(ctx context.Context, timeout time.Duration) (*pb.WatchResponse, error) {
	request := &pb.WatchRequest{Bucket: s.bucket, Prefix: s.options.Prefix, BeforeScan: s.options.Beginning}
	if !s.options.From.IsZero() {
		request.FromMs = s.options.From.UnixMilli()
	}
	op := callSpec{opName: "watch", target: routeTarget{bucket: s.bucket}, timeout: timeout,
		optionErr: s.callOpts.validateRead()}
	s.close()
	opened, err := invoke(ctx, s.client, op,
		func(tryCtx context.Context, e *endpoint, _ ...grpc.CallOption) (replyStream[pb.WatchResponse], error) {
			return openStream(ctx, tryCtx, e, e.kv.Watch, request)
		})
	if err != nil {
		return nil, err
	}
	s.stream, s.cancel, s.addr = opened.stream, opened.cancel, opened.addr
	return opened.reply, nil
}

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
