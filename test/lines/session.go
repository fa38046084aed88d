package lines

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/workload"
)

const (
	// Sessions share numItems items, which are replaced after keyLifetime to keep each item's
	// history short enough to check.
	numItems    = 6
	keyLifetime = 15 * time.Second
	// retryTimeout bounds the retries of an operation. It is shorter than a request ID's lifetime.
	retryTimeout = 40 * time.Second
	retryDelay   = 100 * time.Millisecond
	// One in resendOneIn acknowledged writes is resent, to simulate a lost response.
	resendOneIn = 10
)

// session is one client that issues operations sequentially.
type session struct {
	load      *Load
	index     int
	client    *client.Client
	rng       *rand.Rand
	numValues int
}

func (s *session) run(ctx context.Context) {
	for s.pause(ctx, s.load.opts.ThinkTime) {
		// Let a started operation finish even if the workload is stopped.
		ctx := context.WithoutCancel(ctx)
		switch s.rng.IntN(8) {
		case 0:
			s.put(ctx, history.Condition{})
		case 1:
			s.put(ctx, history.Condition{Absent: true}, client.IfAbsent())
		case 2, 3:
			s.add(ctx)
		case 4:
			s.get(ctx, s.randomKey())
		default:
			s.update(ctx)
		}
	}
}

// pause sleeps for a random time with mean d. It returns false if ctx is done.
func (s *session) pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(time.Duration(s.rng.ExpFloat64() * float64(d))):
		return ctx.Err() == nil
	}
}

func (s *session) randomKey() history.Key {
	now := time.Now().UnixMilli() / keyLifetime.Milliseconds()
	return history.Key{
		Bucket: Bucket, Partition: fmt.Sprintf("line-%d", s.rng.IntN(numItems)), Sort: strconv.FormatInt(now, 10),
	}
}

func (s *session) beginOp(kind history.Kind, key history.Key) *history.Op {
	op := &history.Op{Session: s.index, Kind: kind, Key: key, Strict: true, Quorum: 2, Outcome: history.Refused}
	s.load.opts.Recorder.Begin(op)
	return op
}

func (s *session) endOp(op *history.Op) {
	s.load.opts.Recorder.End(op)
	s.load.opts.OnOpEnd(op)
}

func (s *session) get(ctx context.Context, key history.Key) *history.Op {
	op := s.beginOp(history.Read, key)
	s.retry(op, func(opts ...client.CallOption) error {
		got, err := s.client.Get(ctx, Bucket, keyOf(key), opts...)
		if err == nil {
			op.Versions = workload.VersionsOf(got.Versions)
		}
		return err
	})
	s.endOp(op)
	return op
}

// update reads an item, then overwrites or deletes it on condition that it has not changed.
func (s *session) update(ctx context.Context) {
	seen := s.get(ctx, s.randomKey())
	if len(seen.Versions) == 0 {
		return
	}
	v := seen.Versions[0]
	cond := client.IfVersion(v.Dot)
	if s.rng.IntN(2) == 0 {
		cond = client.IfValue([]byte(v.Value))
	}
	op := s.beginOp(history.Put, seen.Key)
	op.If.LastWrite = v.Write
	if s.rng.IntN(5) == 0 {
		op.Kind = history.Delete
	}
	s.write(ctx, op, cond)
}

func (s *session) put(ctx context.Context, cond history.Condition, opts ...client.CallOption) {
	op := s.beginOp(history.Put, s.randomKey())
	op.If = cond
	s.write(ctx, op, opts...)
}

// add increments the current counter, sometimes on condition of a minimum value.
func (s *session) add(ctx context.Context) {
	item, amount := s.load.counters.Next()
	op := s.beginOp(history.Add, history.Key{Bucket: Bucket, Partition: "number", Sort: item})
	op.Amount = amount
	var opts []client.CallOption
	if s.rng.IntN(4) == 0 {
		op.If.AtLeast = amount / 2
		opts = append(opts, client.IfAtLeast(op.If.AtLeast))
	}
	s.write(ctx, op, opts...)
}

// write sends op with a new request ID, retries it as needed and records the result.
func (s *session) write(ctx context.Context, op *history.Op, opts ...client.CallOption) {
	defer s.endOp(op)
	id, err := s.client.NewRequestID()
	if err != nil {
		return // nothing was sent
	}
	op.Write = history.IDOf(id)
	value := []byte(nil)
	if op.Kind == history.Put {
		s.numValues++
		op.Value = fmt.Sprintf("v%d.%d", s.index, s.numValues)
		value = []byte(op.Value)
	}
	once := func(more ...client.CallOption) error {
		return s.send(ctx, op, value, append(append(more, opts...), client.WithRequestID(id))...)
	}
	s.retry(op, once)
	if op.Outcome != history.Done || s.rng.IntN(resendOneIn) > 0 {
		return
	}
	first := *op
	if err := once(client.Timeout(s.load.opts.Timeout)); err == nil || op.ConditionFailed {
		first.Resends = append(first.Resends, history.ResendResult{Op: op.Index, Refused: op.ConditionFailed, Dot: op.Dot})
	}
	*op = first
}

// send makes one call and stores its result in op.
func (s *session) send(ctx context.Context, op *history.Op, value []byte, opts ...client.CallOption) error {
	var written *client.Written
	var err error
	switch op.Kind {
	case history.Put:
		written, err = s.client.Put(ctx, Bucket, keyOf(op.Key), value, opts...)
	case history.Delete:
		written, err = s.client.Delete(ctx, Bucket, keyOf(op.Key), opts...)
	default:
		var added *client.Added
		if added, err = s.client.Add(ctx, Bucket, keyOf(op.Key), op.Amount, opts...); err == nil {
			written = added.Written
			if added.Dot != (client.Dot{}) {
				op.Value = strconv.FormatInt(added.Number, 10)
			}
		}
	}
	if err == nil {
		op.Dot, op.Acks, op.Repeated = written.Dot, written.Acknowledged, written.Repeated
		return nil
	}
	if e, ok := errors.AsType[*client.Error](err); ok && errors.Is(err, client.ErrPrecondition) {
		op.ConditionFailed, op.Versions, op.Repeated = true, nil, e.Metadata["repeated"] != ""
		if e.Present != nil {
			op.Versions = workload.VersionsOf([]client.Version{*e.Present})
		}
	}
	return err
}

// retry calls do until it succeeds, its condition fails, or the attempts or time are exhausted.
func (s *session) retry(op *history.Op, do func(...client.CallOption) error) {
	for start := time.Now(); ; time.Sleep(retryDelay) {
		op.Attempts++
		err := do(client.Timeout(s.load.opts.Timeout))
		switch {
		case err == nil:
			op.Outcome, op.Error = history.Done, ""
			return
		case op.ConditionFailed:
			op.Outcome, op.Error = history.Refused, err.Error()
			return
		case errors.Is(err, client.ErrOutcomeUnknown), !errors.As(err, new(*client.Error)):
			op.Outcome = history.Unknown
		}
		if op.Error = err.Error(); op.Attempts >= s.load.opts.MaxAttempts || time.Since(start) > retryTimeout {
			return
		}
	}
}

func keyOf(k history.Key) client.Key { return client.NewKey(k.Partition, k.Sort) }

// IncrementGenerator generates counter increments. The increments of one counter are distinct
// powers of two, so the counter's value shows which of them were applied. It is safe for concurrent
// use.
type IncrementGenerator struct{ count atomic.Int64 }

// addsPerCounter is the number of increments after which a new counter is used.
const addsPerCounter = 40

// Next returns the counter's name and the amount for the next increment.
func (n *IncrementGenerator) Next() (item string, amount int64) {
	at := n.count.Add(1) - 1
	return strconv.FormatInt(at/addsPerCounter, 10), 1 << (at % addsPerCounter)
}
