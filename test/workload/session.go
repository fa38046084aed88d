package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

// causalContext is a client context together with the writes that it was issued for.
type causalContext struct {
	context       client.Context
	coveredWrites []history.WriteID
}

// session is one client that issues operations sequentially. Only its run goroutine accesses it.
type session struct {
	Profile
	index  int
	pool   *keyPool
	load   *Load
	client *client.Client
	rng    *rand.Rand

	// historyID is the session's number in the history. It changes with each new token.
	historyID            int
	token                client.CallOption // nil unless Tokens is set
	actionsUntilNewToken int               // until the next token

	numValues         int
	numBatches        int                           // number of batch actions; selects the variant of the next one
	numRegisterWrites int                           // number of register writes
	lastWriteContext  map[history.Key]causalContext // context returned by the last write of each item
}

const (
	// retryTimeout bounds the retries of an operation. It is shorter than a request ID's lifetime.
	retryTimeout = 40 * time.Second
	// retryDelay is the pause between attempts.
	retryDelay  = 100 * time.Millisecond
	maxContexts = 200
	// One in resendOneIn acknowledged writes is resent, to simulate a lost response.
	resendOneIn = 20
)

// action is a session behavior with its relative frequency.
type action struct {
	weight int
	do     func(s *session, ctx context.Context)
}

var actions = []action{
	{3, (*session).putBlind},
	{5, (*session).update},
	{1, (*session).updateTwice},
	{4, (*session).putWithLastContext},
	{1, (*session).readThenDelete},
	{1, (*session).deleteBlind},
	{1, (*session).set},
	{4, (*session).readAny},
	{1, (*session).query},
	{1, (*session).runBatchStep},
	{1, (*session).putWithTTL},
}

func (s *session) run(ctx context.Context) {
	total := 0
	for _, a := range actions {
		total += a.weight
	}
	for s.pause(ctx, s.load.opts.ThinkTime) {
		// Let a started operation finish even if the workload is stopped.
		ctx := context.WithoutCancel(ctx)
		if s.Tokens != nil {
			s.renewToken()
		}
		if s.SingleWriter {
			s.writeRegister(ctx)
			continue
		}
		at := s.rng.IntN(total)
		for _, a := range actions {
			if at -= a.weight; at < 0 {
				a.do(s, ctx)
				break
			}
		}
	}
}

// renewToken replaces the session token after a random number of actions. Once a token is full, its
// requests use quorums, so the session would no longer test the lower consistency levels.
func (s *session) renewToken() {
	const maxActions, numberStep = 400, 10_000
	if s.actionsUntilNewToken--; s.actionsUntilNewToken < 0 {
		s.token, s.actionsUntilNewToken, s.historyID =
			s.Tokens.NewToken(s.client), s.rng.IntN(maxActions), s.historyID+numberStep
	}
}

// pause sleeps for a random time with mean d. It returns false if ctx is done.
func (s *session) pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(time.Duration(s.rng.ExpFloat64() * float64(d)))
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return ctx.Err() == nil
	}
}

// writeRegister writes the session's own register with the context of its last write. It reads
// first if it has no context, and sometimes at random. It moves to a new item after writesPerItem
// writes.
func (s *session) writeRegister(ctx context.Context) {
	key := history.Key{
		Bucket: s.Bucket, Partition: fmt.Sprintf("register-%d.%d", s.index, s.numRegisterWrites/writesPerItem),
	}
	s.pool.registers.Store(s.index, key)
	from, ok := s.lastWriteContext[key]
	if !ok || s.rng.IntN(4) == 0 {
		if from, ok = s.get(ctx, key); !ok {
			return
		}
	}
	s.numRegisterWrites++
	s.put(ctx, key, from)
}

func (s *session) putBlind(ctx context.Context) {
	s.put(ctx, s.pool.pickItem(s.rng, 1), causalContext{})
}

func (s *session) update(ctx context.Context) {
	key := s.pool.pickItem(s.rng, 1)
	if from, ok := s.get(ctx, key); ok {
		s.put(ctx, key, from)
	}
}

// updateTwice uses one context for two writes.
func (s *session) updateTwice(ctx context.Context) {
	key := s.pool.pickItem(s.rng, 2)
	if from, ok := s.get(ctx, key); ok {
		s.put(ctx, key, from)
		s.put(ctx, key, from)
	}
}

// putWithLastContext writes an item with the context of the session's last write to it, or of a new read.
func (s *session) putWithLastContext(ctx context.Context) {
	key := s.pool.pickItem(s.rng, 1)
	from, ok := s.lastWriteContext[key]
	if !ok {
		from, _ = s.get(ctx, key)
	}
	s.put(ctx, key, from)
}

// readThenDelete reads an item and deletes the versions read. Sometimes it then recreates the item.
func (s *session) readThenDelete(ctx context.Context) {
	key := s.pool.pickItem(s.rng, 1)
	from, ok := s.get(ctx, key)
	if !ok || from.context.IsZero() {
		return
	}
	s.delete(ctx, key, from)
	if from, ok := s.lastWriteContext[key]; ok && s.rng.IntN(2) == 0 {
		s.put(ctx, key, from)
	}
}

func (s *session) set(ctx context.Context) {
	id, err := s.client.NewRequestID()
	if err != nil {
		return // nothing was sent
	}
	op := s.beginOp(history.Put, s.pool.pickItem(s.rng, 1))
	op.Write, op.ReplacesAll = history.IDOf(id), true
	s.send(ctx, op, id, client.Context{})
}

func (s *session) deleteBlind(ctx context.Context) {
	s.delete(ctx, s.pool.pickItem(s.rng, 1), causalContext{})
}

// readAny reads a shared item or another session's register.
func (s *session) readAny(ctx context.Context) {
	key := s.pool.pickItem(s.rng, 0)
	if s.rng.IntN(2) == 0 {
		if register, ok := s.pool.pickRegister(s.rng); ok {
			key = register
		}
	}
	s.get(ctx, key)
}

// putWithTTL writes a value whose TTL is longer than any run.
func (s *session) putWithTTL(ctx context.Context) {
	s.put(ctx, s.pool.pickItem(s.rng, 1), causalContext{}, client.TTL(24*time.Hour))
}

// beginOp records the start of an operation and assigns a unique value to a put.
func (s *session) beginOp(kind history.Kind, key history.Key) *history.Op {
	op := &history.Op{
		Session: s.historyID, Kind: kind, Key: key, Strict: s.Strict, Quorum: s.W, Outcome: history.Refused,
	}
	op.HasToken, op.DeclaresRetries = s.token != nil, kind != history.Read && s.declaresRetries()
	// A request's R also lowers the level of the read before a delete. All buckets have three owners.
	op.NeedsOwners = s.load.opts.IsStale != nil && (kind == history.Read || kind == history.Delete && s.R >= 2)
	switch kind {
	case history.Read:
		op.Quorum = s.R
	case history.Put:
		s.numValues++
		op.Value = fmt.Sprintf("v%d.%d", s.index, s.numValues)
	}
	s.load.recorder.Begin(op)
	return op
}

func (s *session) put(ctx context.Context, key history.Key, from causalContext, more ...client.CallOption) {
	s.write(ctx, history.Put, key, from, more...)
}

func (s *session) delete(ctx context.Context, key history.Key, from causalContext) {
	s.write(ctx, history.Delete, key, from)
}

// write sends a write with a new request ID and records the result.
func (s *session) write(
	ctx context.Context, kind history.Kind, key history.Key, from causalContext, more ...client.CallOption,
) {
	id, err := s.client.NewRequestID()
	if err != nil {
		return // nothing was sent
	}
	op := s.beginOp(kind, key)
	op.Write, op.ContextWrites = history.IDOf(id), from.coveredWrites
	op.Blind, op.ReplacesAll = kind == history.Put && from.context.IsZero(),
		kind == history.Delete && from.context.IsZero()
	s.send(ctx, op, id, from.context, more...)
}

// send retries a write until it succeeds or the attempts are exhausted, and records the result.
func (s *session) send(
	ctx context.Context, op *history.Op, id client.RequestID, from client.Context, more ...client.CallOption,
) {
	options := append(s.options(), append(more, client.WithRequestID(id))...)
	if !from.IsZero() {
		options = append(options, client.WithContext(from))
	}
	var w *client.Written
	once := func() (err error) {
		options := s.withAttempt(options, op.DeclaresRetries, op.Outcome)
		switch {
		case op.Kind == history.Delete:
			w, err = s.client.Delete(ctx, op.Key.Bucket, keyOf(op.Key), options...)
		case op.ReplacesAll: // without the first option, R, so that it can be optimistic
			op.MayBeOptimistic = op.DeclaresRetries
			w, err = s.client.Set(ctx, op.Key.Bucket, keyOf(op.Key), []byte(op.Value), options[1:]...)
		default:
			w, err = s.client.Put(ctx, op.Key.Bucket, keyOf(op.Key), []byte(op.Value), options...)
		}
		return err
	}
	s.retry(op, once)
	if op.Outcome == history.Done && s.rng.IntN(resendOneIn) == 0 {
		first := w
		s.pause(ctx, 50*time.Millisecond)
		// Another coordinator may have created a second version. The higher dot survives.
		if err := once(); err != nil || w.Dot.Compare(first.Dot) < 0 {
			w = first
		}
	}
	s.finishWrite(op, w)
}

// finishWrite records the response to a write's last attempt and ends the operation.
func (s *session) finishWrite(op *history.Op, w *client.Written) {
	delete(s.lastWriteContext, op.Key)
	if op.Outcome == history.Done {
		op.Dot, op.Acks, op.Fallbacks, op.Repeated = w.Dot, w.Acknowledged, w.Fallbacks, w.Repeated
		if !w.Context.IsZero() {
			s.saveContext(op.Key, causalContext{w.Context, []history.WriteID{op.Write}})
		}
	}
	s.endOp(op)
}

func (s *session) saveContext(key history.Key, what causalContext) {
	if len(s.lastWriteContext) >= maxContexts {
		clear(s.lastWriteContext)
	}
	s.lastWriteContext[key] = what
}

func (s *session) options() []client.CallOption {
	o := []client.CallOption{
		client.R(client.Replicas(s.R)), client.W(client.Replicas(s.W)), client.Timeout(s.load.opts.Timeout),
	}
	if s.token != nil {
		o = append(o, s.token)
	}
	if s.Strict {
		o = append(o, client.Strict())
	}
	return o
}

func (s *session) declaresRetries() bool { return s.load.opts.RetryAttempt != nil && s.index%4 != 1 }

// withAttempt adds the option that says whether a write is a retry, given the outcome of its earlier calls.
func (s *session) withAttempt(o []client.CallOption, declares bool, soFar history.Outcome) []client.CallOption {
	switch {
	case !declares:
		return o
	case soFar == history.Refused:
		return append(o, s.load.opts.FirstAttempt)
	}
	return append(o, s.load.opts.RetryAttempt)
}

// retry calls do until it succeeds or the attempts or time are exhausted, and sets op's outcome.
func (s *session) retry(op *history.Op, do func() error) {
	for start := time.Now(); !s.recordAttempt(op, do()); time.Sleep(retryDelay) {
		if op.Attempts >= s.load.opts.MaxAttempts || time.Since(start) > retryTimeout {
			return
		}
	}
}

// recordAttempt updates op with the result of one attempt and reports whether it succeeded.
func (s *session) recordAttempt(op *history.Op, err error) bool {
	op.Attempts++
	if err == nil {
		op.Outcome, op.Error = history.Done, ""
		return true
	}
	op.Error = err.Error()
	// All other client errors guarantee that the write did not and will not take effect.
	if errors.Is(err, client.ErrOutcomeUnknown) || !errors.As(err, new(*client.Error)) {
		op.Outcome = history.Unknown
	}
	if s.load.opts.OnCallFailure != nil {
		s.load.opts.OnCallFailure(op, err)
	}
	return false
}

func (s *session) endOp(op *history.Op) {
	s.load.recorder.End(op)
	if s.load.opts.OnOpEnd != nil {
		s.load.opts.OnOpEnd(op)
	}
}

// get reads an item. It returns the context, which is zero for an empty result, and whether the
// read succeeded.
func (s *session) get(ctx context.Context, key history.Key) (causalContext, bool) {
	op := s.beginOp(history.Read, key)
	var got *client.Result
	s.retry(op, func() (err error) {
		got, err = s.client.Get(ctx, key.Bucket, keyOf(key), s.options()...)
		return err
	})
	return s.finishRead(op, got), op.Outcome == history.Done
}

// finishRead records the response to a read's last attempt, ends the operation and returns its
// context.
func (s *session) finishRead(op *history.Op, got *client.Result) (out causalContext) {
	if op.Outcome == history.Done {
		op.Versions, op.Stale = VersionsOf(got.Versions), op.NeedsOwners && s.load.opts.IsStale(got)
		if len(op.Versions) > 0 {
			out.context = got.Context
		}
		for _, v := range op.Versions {
			out.coveredWrites = append(out.coveredWrites, v.Write)
		}
	}
	s.endOp(op)
	return out
}

func keyOf(k history.Key) client.Key { return client.NewKey(k.Partition, k.Sort) }

// VersionsOf converts client versions to their history representation.
func VersionsOf(list []client.Version) (out []history.Version) {
	for _, v := range list {
		out = append(out, history.Version{
			Write: history.IDOf(v.RequestID), Dot: v.Dot, Value: string(v.Value), Tombstone: v.Tombstone,
		})
	}
	return out
}
