package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

const (
	defaultHistoryPeriod = time.Hour
	// historyProgressInterval is the time between the responses that only report progress.
	historyProgressInterval = 500 * time.Millisecond
	// historyStallTimeout keeps a client that stops receiving from occupying one of the node's few readers.
	historyStallTimeout = 5 * time.Minute
	// historyPageBytes is how much of the archive a call reads between two checks of its rate quota.
	historyPageBytes = 64 << 10
)

// History streams the past of an item from the archive.
func (s *Service) History(req *pb.HistoryRequest, stream grpc.ServerStreamingServer[pb.HistoryResponse]) error {
	q, err := parseHistoryRequest(req, s.clock.WallTime(), s.clock.MaxOffset())
	if err != nil {
		return err
	}
	var reader sync.WaitGroup
	defer reader.Wait()
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	h := &historyStream{s: s, ctx: ctx, req: req, replies: make(chan *pb.HistoryResponse), pacing: make(chan struct{}, 1)}
	result := make(chan error, 1)
	reader.Go(func() { result <- h.read(q) })
	for {
		reply := new(pb.HistoryResponse)
		select {
		case err := <-result:
			return err
		case reply = <-h.replies:
		case <-time.After(historyProgressInterval):
		}
		reply.BytesRead = uint64(h.bytesRead.Load())
		if err := s.sendOnStream(stream, &admission.Call{Context: ctx}, reply); err != nil {
			return err
		}
	}
}

func (h *historyStream) read(q restore.ItemQuery) error {
	if err := admission.PaceRead(h.ctx); err != nil {
		return err
	}
	q.Consumer = h
	err := h.s.pastItems.Read(h.ctx, admission.CallerName(h.ctx), q)
	switch fault, isFault := errors.AsType[*rpcerr.Fault](err); {
	case err == nil:
		return nil
	case isFault:
		return fault
	case errors.Is(err, storage.ErrDiskFull):
		return err
	}
	return backup.RPCError(err)
}

func parseHistoryRequest(req *pb.HistoryRequest, now time.Time, maxOffset time.Duration) (q restore.ItemQuery, err error) {
	if _, err := ParseItemKey(new(metadata.Bucket), req.GetKey()); err != nil {
		return q, err
	}
	if q.Bucket = cmp.Or(req.GetBucket(), "default"); len(q.Bucket) > 255 {
		return q, invalidArgument("the bucket name is too long: %d bytes (maximum 255)", len(q.Bucket))
	}
	for _, ms := range []*int64{req.FromMs, req.ToMs, req.AtMs} {
		if ms != nil && (*ms < 1000 || *ms > now.Add(maxOffset+time.Second).UnixMilli()) {
			return q, invalidArgument("the time %s must be after 1970 and not in the future; it is now %s",
				time.UnixMilli(*ms).UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
		}
	}
	to := cmp.Or(req.GetAtMs(), req.GetToMs(), now.Add(time.Second).UnixMilli())
	from := cmp.Or(req.GetAtMs(), req.GetFromMs(), max(to-defaultHistoryPeriod.Milliseconds(), 1000))
	q.First, q.Last = archive.BoundaryBefore(time.UnixMilli(from)), archive.BoundaryBefore(time.UnixMilli(to))
	switch q.Strict = req.AtMs != nil; {
	case q.Strict && (req.FromMs != nil || req.ToMs != nil):
		return q, invalidArgument("at_ms cannot be combined with from_ms or to_ms")
	case q.First > q.Last:
		return q, invalidArgument("the start of the period (%s) must not be after its end (%s)",
			archive.FormatBoundary(q.First), archive.FormatBoundary(q.Last))
	}
	return q, nil
}

// historyStream implements restore.ItemConsumer for one History call.
type historyStream struct {
	s         *Service
	ctx       context.Context
	req       *pb.HistoryRequest
	replies   chan *pb.HistoryResponse
	pacing    chan struct{} // a lock
	bytesRead atomic.Int64

	// errIfAbsent ends the history, unless the key is valid in one of the buckets that had the name, or has had a value.
	errIfAbsent error
	isKeyKnown  bool
}

func (h *historyStream) Authorize(b *pb.Bucket, isForeign bool) error {
	key, _ := h.storedKey(b) // prefix grants apply to the stored key; the query reports an error after this check
	return h.s.gate.CheckAccess(h.ctx, auth.ArchiveReadMethod, auth.ArchiveReadRequest{
		Bucket: b.GetName(), BucketID: b.GetId(), Partition: key.GetPartitionKey(), IsForeign: isForeign,
	})
}

func (h *historyStream) Key(b *pb.Bucket) (*pb.ItemKey, error) {
	key, err := h.storedKey(b)
	item := causal.ItemKey{Partition: key.GetPartitionKey(), Sort: key.GetSortKey()}
	h.errIfAbsent = h.s.tables.errIfAbsent(h.ctx, archivedTable(b), item)
	h.isKeyKnown = h.isKeyKnown || h.errIfAbsent == nil
	return key, err
}

func (h *historyStream) storedKey(b *pb.Bucket) (*pb.ItemKey, error) {
	key := h.req.GetKey()
	if !h.req.GetDecimalKeys() || !metadata.IsTableSchema(string(b.GetSchema())) {
		return key, nil
	}
	encoder, ok := h.s.tables.validator.(tableKeyEncoder)
	if !ok {
		return nil, invalidArgument("this node cannot encode the keys of DynamoDB tables")
	}
	partition, sort, err := encoder.EncodeKey(string(b.GetSchema()), key.GetPartitionKey(), key.GetSortKey())
	return &pb.ItemKey{PartitionKey: partition, SortKey: sort}, err
}

// tableKeyEncoder converts the decimal number keys of a table to their stored form.
type tableKeyEncoder interface {
	EncodeKey(schema string, partition, sort []byte) (storedPartition, storedSort []byte, err error)
}

func (h *historyStream) Charge(bytes int) error {
	// Objects are read in parallel, and all of them must stop while the user is in debt.
	release, err := workers.Acquire(h.ctx, h.pacing)
	admission.RecordRead(h.ctx, bytes)
	if err != nil {
		return err
	}
	defer release()
	if total := h.bytesRead.Add(int64(bytes)); total%historyPageBytes >= int64(bytes) {
		return h.ctx.Err()
	}
	if err := admission.PaceRead(h.ctx); err != nil {
		return rpcerr.From(err)
	}
	return nil
}

func (h *historyStream) Notice(n *pb.HistoryNotice) error {
	return h.send(&pb.HistoryResponse{Notice: n})
}

func (h *historyStream) Change(c restore.ItemChange) error {
	// The time of a change, passed as at_ms, selects the state before that change. That must not be silent.
	if at := c.At.Next().Millis(); h.req.GetAtMs()%1000 != 0 {
		const text = "the time was rounded down to a second, so the state lacks the changes of that second"
		if err := h.Notice(&pb.HistoryNotice{Kind: "rounded", FromMs: at, ToMs: at, Message: text}); err != nil {
			return err
		}
	}
	h.isKeyKnown = h.isKeyKnown || c.State.LiveAt(c.At.Next())
	return h.send(&pb.HistoryResponse{Entry: &pb.HistoryEntry{
		Change: c.Kind, TimeMs: c.Time.Millis(), AtMs: c.At.Next().Millis(),
		Versions: visibleVersionsAt(c.State, c.At.Next()), BucketId: c.BucketID, Uncertain: c.Uncertain,
	}})
}

func (h *historyStream) Done(last causal.HLC) error {
	if h.errIfAbsent != nil && !h.isKeyKnown {
		return h.errIfAbsent
	}
	return h.send(&pb.HistoryResponse{UntilMs: last.Next().Millis()})
}

func (h *historyStream) send(reply *pb.HistoryResponse) error {
	select {
	case h.replies <- reply:
		return nil
	case <-h.ctx.Done():
		return h.ctx.Err()
	case <-time.After(historyStallTimeout):
		return fmt.Errorf("the client has received nothing for %v: %w", historyStallTimeout, context.DeadlineExceeded)
	}
}
