package workload

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

// beginOps begins an operation for each key.
func (s *session) beginOps(kind history.Kind, keys []history.Key) (ops []*history.Op) {
	for _, key := range keys {
		ops = append(ops, s.beginOp(kind, key))
	}
	return ops
}

// query reads all items of a group in one range query, and records one read per item.
func (s *session) query(ctx context.Context) {
	if s.token != nil {
		return // queries reject session tokens
	}
	partition := s.pool.pickGroup(s.rng, 0)
	ops := s.beginOps(history.Read, s.pool.groupKeys(partition))
	var found map[string][]history.Version
	s.retry(ops[0], func() error {
		found = make(map[string][]history.Version)
		for item, err := range client.Items(
			s.client.Query(ctx, s.Bucket, []byte(partition), client.Range{}, s.options()...),
		) {
			if err != nil {
				return err
			}
			found[string(item.Key.Sort)] = VersionsOf(item.Versions)
		}
		return nil
	})
	for _, op := range ops {
		op.Outcome, op.Error, op.Attempts = ops[0].Outcome, ops[0].Error, ops[0].Attempts
		if op.Outcome == history.Done {
			op.Versions = found[op.Key.Sort]
		}
		s.endOp(op)
	}
}

// batchDeleter is used to detect BatchDelete at run time, because this package must also compile
// with the oldest supported client, which lacks that method.
type batchDeleter interface {
	BatchDelete(context.Context, string, []client.Key, ...client.CallOption) []client.PutOutcome
}

// runBatchStep reads several items with BatchGet, and then overwrites or deletes them in another batch.
// The batches alternate between one partition key and several. Items that fail are retried
// individually.
//
// Every third batch deletes, but only the items of the first group. A delete of all versions would
// hide the loss of earlier writes, so the other groups get few of them.
func (s *session) runBatchStep(ctx context.Context) {
	if s.token != nil {
		return // batches reject session tokens
	}
	s.numBatches++
	keys := s.pool.pickBatch(s.rng, s.numBatches%2 == 0)
	from := s.batchGet(ctx, keys)
	deletable := slices.DeleteFunc(slices.Clone(keys), func(k history.Key) bool {
		return !strings.HasPrefix(k.Partition, "p0.")
	})
	if deleter, ok := any(s.client).(batchDeleter); ok && s.numBatches%3 == 0 && len(deletable) > 0 {
		s.batchDelete(ctx, deleter, deletable)
	} else {
		s.batchPut(ctx, keys, from)
	}
}

// batchGet reads keys and returns their contexts.
func (s *session) batchGet(ctx context.Context, keys []history.Key) []causalContext {
	ops, from := s.beginOps(history.Read, keys), make([]causalContext, len(keys))
	for i, got := range s.client.BatchGet(ctx, s.Bucket, clientKeys(keys), s.options()...) {
		if !s.recordAttempt(ops[i], got.Err) {
			s.retry(ops[i], func() (err error) {
				got.Result, err = s.client.Get(ctx, s.Bucket, keyOf(keys[i]), s.options()...)
				return err
			})
		}
		from[i] = s.finishRead(ops[i], got.Result)
	}
	return from
}

// batchPut writes each key with the corresponding context in from.
func (s *session) batchPut(ctx context.Context, keys []history.Key, from []causalContext) {
	items := make([]client.PutItem, len(keys))
	for i, key := range keys {
		id, err := s.client.NewRequestID()
		if err != nil {
			return // nothing was sent
		}
		items[i] = client.PutItem{Key: keyOf(key), Context: from[i].context, RequestID: id}
	}
	ops := s.beginOps(history.Put, keys)
	for i, op := range ops {
		items[i].Value = []byte(op.Value)
		op.Write, op.ContextWrites, op.Blind =
			history.IDOf(items[i].RequestID), from[i].coveredWrites, from[i].context.IsZero()
	}
	for i, done := range s.client.BatchPut(ctx, s.Bucket, items, s.withAttempt(s.options(), s.declaresRetries(), history.Refused)...) {
		s.finishBatchedWrite(ctx, ops[i], done, items[i].RequestID, items[i].Context)
	}
}

// batchDelete deletes all versions of keys. The client chooses the request IDs, so they are known
// only from the outcomes.
func (s *session) batchDelete(ctx context.Context, deleter batchDeleter, keys []history.Key) {
	ops := s.beginOps(history.Delete, keys)
	for i, done := range deleter.BatchDelete(ctx, s.Bucket, clientKeys(keys), s.options()...) {
		var id client.RequestID
		var failure *client.Error
		if done.Err == nil {
			id = done.Written.RequestID
		} else if errors.As(done.Err, &failure) {
			id = failure.RequestID
		}
		if id.IsZero() {
			continue // nothing was sent
		}
		ops[i].Write, ops[i].ReplacesAll = history.IDOf(id), true
		// The client has promised, and an undeclared retry would not outwait that attempt.
		ops[i].DeclaresRetries = s.load.opts.RetryAttempt != nil
		s.finishBatchedWrite(ctx, ops[i], done, id, client.Context{})
	}
}

// finishBatchedWrite records the outcome of one write in a batch, and retries it if it failed.
func (s *session) finishBatchedWrite(
	ctx context.Context, op *history.Op, done client.PutOutcome, id client.RequestID, from client.Context,
) {
	if s.recordAttempt(op, done.Err) {
		s.finishWrite(op, done.Written)
	} else {
		s.send(ctx, op, id, from)
	}
}

func clientKeys(keys []history.Key) (out []client.Key) {
	for _, key := range keys {
		out = append(out, keyOf(key))
	}
	return out
}
