package client

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	historyOp = "history"
	getAtOp   = "get at"
)

// HistoryOptions is the period that [Client.History] lists. Both times are rounded down to a second.
type HistoryOptions struct {
	// From is the start of the period. The zero time means an hour before To.
	From time.Time
	// To is the end of the period (exclusive). The zero time means the end of the current second.
	To time.Time
}

// ItemChange is what happened to an item.
type ItemChange string

// The changes of an item.
const (
	// ItemState marks the state at the start of a period, or a state whose cause the archive lacks.
	ItemState ItemChange = "state"
	// ItemWritten means that the item's values changed.
	ItemWritten ItemChange = "written"
	// ItemDeleted means that the item was deleted.
	ItemDeleted ItemChange = "deleted"
	// ItemExpired means that a value expired.
	ItemExpired ItemChange = "expired"
	// ItemTTLChanged means that only the expiration time changed.
	ItemTTLChanged ItemChange = "ttl-changed"
	// ItemBucketDropped means that the item's bucket was dropped.
	ItemBucketDropped ItemChange = "bucket-dropped"
)

// HistoryEntry is the state of an item after a change.
type HistoryEntry struct {
	// Change is what happened.
	Change ItemChange
	// Time is when it happened. An undo from Time reverts the change. To read this state, use At: Time is
	// rounded down to the second before the change.
	Time time.Time
	// At is the first whole second for which [Client.GetAt] returns this state.
	At time.Time
	// Versions is like [Result.Versions]. The versions have their original times and expiration times.
	Versions []Version
	// BucketID distinguishes the buckets that have had the same name.
	BucketID uint64
	// Uncertain reports that the archive is inexact or has a gap at this time.
	Uncertain bool
}

// Found reports whether the item had a value.
func (e *HistoryEntry) Found() bool { return len(e.Versions) > 0 }

// Value returns the item's value, like [Result.Value].
func (e *HistoryEntry) Value() ([]byte, error) { return singleValue(e.Versions) }

// HistoryNotice describes times at which an item's state is not known exactly.
type HistoryNotice struct {
	// Kind is "inexact" if changes of several seconds are merged, "gap" if changes can be missing, "denied"
	// if the caller may not read the bucket of that time, "rounded" if [Client.GetAt] has rounded its time
	// down, or "warning".
	Kind string
	// From and To are the first and last affected second.
	From, To time.Time
	// Message gives the reason.
	Message string
}

// HistoryEvent is one result of [Client.History]. Exactly one field is set.
type HistoryEvent struct {
	// Entry is the item's next state.
	Entry *HistoryEntry
	// Notice precedes the entries that it affects.
	Notice *HistoryNotice
	// Until is the end of the period that was read. It is the last event.
	Until time.Time
}

// PastResult is the result of [Client.GetAt].
type PastResult struct {
	// HistoryEntry is the item's state.
	HistoryEntry
	// Notices explains why the state may differ from what clients saw.
	Notices []HistoryNotice
}

// ArchiveProgress makes [Client.History] and [Client.GetAt] call report with the bytes that the node has read
// from the archive so far. The calls are made on the caller's goroutine.
func ArchiveProgress(report func(bytes int64)) CallOption {
	return func(o *callOptions) { o.archiveProgress = report }
}

// DecimalKeys makes [Client.History] and [Client.GetAt] accept the number keys of a DynamoDB table in
// decimal, instead of their stored encoding. It also works for a table that has been deleted.
func DecimalKeys() CallOption { return func(o *callOptions) { o.decimalKeys = true } }

// GetAt returns an item as a restore to the given time would. It rounds the time down to a second, and
// reports that in [PastResult.Notices]. The bucket is the one that had the name at that time. A missing item
// is not an error; see [HistoryEntry.Found].
//
// GetAt fails with [ErrArchive] if the archive lacks data that it needs, or has no exact state for that
// time. Its permissions, cost and options are those of [Client.History].
func (c *Client) GetAt(ctx context.Context, bucket string, key Key, at time.Time, opts ...CallOption) (*PastResult, error) {
	result := new(PastResult)
	req := &pb.HistoryRequest{Bucket: bucket, Key: key.proto(), AtMs: new(at.UnixMilli())}
	err := c.readPast(ctx, getAtOp, req, opts, func(e HistoryEvent, _ error) bool {
		if e.Entry != nil {
			result.HistoryEntry = *e.Entry
		}
		if e.Notice != nil {
			result.Notices = append(result.Notices, *e.Notice)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	return result, nil
}

// History returns an iterator over an item's state at the start of a period and its changes, oldest first.
// It covers every bucket that had the name. Changes within one second are merged, and a write that changes
// neither the value nor the expiration time is omitted. If the connection breaks or the token is replaced, the
// iterator continues after its last entry. After any other error, it yields the error and stops.
//
// The caller needs the read and manage permissions. A node reads the bucket's log since the last full backup
// before the period, and charges those bytes to the caller's rate quota. Possible errors include [ErrArchive]
// and [ErrUnknownBucket].
//
// Supported options: [ArchiveProgress], [DecimalKeys], and [Timeout], which limits the whole call. By default,
// the Client's timeout applies only until a node responds.
func (c *Client) History(
	ctx context.Context, bucket string, key Key, period HistoryOptions, opts ...CallOption,
) iter.Seq2[HistoryEvent, error] {
	return func(yield func(HistoryEvent, error) bool) {
		req := &pb.HistoryRequest{Bucket: bucket, Key: key.proto()}
		if !period.From.IsZero() {
			req.FromMs = new(period.From.UnixMilli())
		}
		if !period.To.IsZero() {
			req.ToMs = new(period.To.UnixMilli())
		}
		if err := c.readPast(ctx, historyOp, req, opts, yield); err != nil {
			yield(HistoryEvent{}, err)
		}
	}
}

// readPast makes a History call and yields its events.
func (c *Client) readPast(
	ctx context.Context, opName string, req *pb.HistoryRequest, opts []CallOption, yield func(HistoryEvent, error) bool,
) error {
	o := pastOptions.parse(opts)
	req.DecimalKeys = o.decimalKeys
	if o.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.timeout)
		defer cancel()
	}
	op := callSpec{opName: opName, target: routeTarget{bucket: req.GetBucket()}, optionErr: o.validateRead()}
	var position historyPosition
	for {
		request := position.resume(req)
		s, err := invoke(ctx, c, op, func(tryCtx context.Context, e *endpoint, _ ...grpc.CallOption) (pastStream, error) {
			return openStream(ctx, tryCtx, e, e.kv.History, request)
		})
		if err != nil {
			return err
		}
		broken := receivePast(ctx, s, opName, func(reply *pb.HistoryResponse) bool {
			isNew := position.advance(reply)
			if o.archiveProgress != nil {
				o.archiveProgress(int64(position.bytesRead()))
			}
			return !isNew || yield(historyEventFromProto(reply), nil)
		})
		if broken == nil {
			return nil
		}
		if !c.shouldReopen(broken) || position.isStuck() {
			return broken
		}
	}
}

// pastStream is an open History call.
type pastStream = replyStream[pb.HistoryResponse]

// receivePast passes the replies of s to handle until that returns false, and closes s.
func receivePast(ctx context.Context, s pastStream, opName string, handle func(*pb.HistoryResponse) bool) *Error {
	defer s.close()
	for reply := s.reply; handle(reply); {
		next, err := s.stream.Recv() // after the last reply, this keeps the node from counting the call as canceled
		switch {
		case reply.GetUntilMs() != 0:
			return nil
		case err == nil:
			reply = next
			continue
		case ctx.Err() != nil:
			return contextError(ctx, opName)
		case errors.Is(err, io.EOF):
			err = status.Error(codes.Unavailable, "the node closed the stream")
		}
		return newError(opName, s.addr, status.Convert(err))
	}
	return nil
}

func historyEventFromProto(r *pb.HistoryResponse) HistoryEvent {
	event := HistoryEvent{Until: timeFromProto(r.GetUntilMs())}
	if e := r.GetEntry(); e != nil {
		event.Entry = &HistoryEntry{
			Change: ItemChange(e.GetChange()), Time: timeFromProto(e.GetTimeMs()), At: timeFromProto(e.GetAtMs()),
			Versions: versionsFromProto(e.GetVersions()), BucketID: e.GetBucketId(), Uncertain: e.GetUncertain(),
		}
	}
	if n := r.GetNotice(); n != nil {
		event.Notice = &HistoryNotice{
			Kind: n.GetKind(), From: timeFromProto(n.GetFromMs()), To: timeFromProto(n.GetToMs()), Message: n.GetMessage(),
		}
	}
	return event
}
