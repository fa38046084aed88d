package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

const (
	// One plan in batchPlanOneIn has batch sessions.
	batchPlanOneIn = 5
	// maxSharedItems limits the contended items in a batch, and newItemsPerBatch is the number of new items
	// in a batch of puts.
	maxSharedItems   = 4
	newItemsPerBatch = 2
	// One put of a batch in setOneIn is a set.
	setOneIn = 7
)

// addBatchSessions adds a strict and a sloppy batch session to each non-linearizable bucket. They
// contend with the bucket's other sessions for the same items.
func (p *Plan) addBatchSessions(rng *rand.Rand) {
	for _, b := range p.Buckets {
		if b.Policy == history.Linear {
			continue
		}
		for _, strict := range []bool{true, false} {
			s := Session{
				Bucket: b.Name, UseBatches: true, Strict: strict, R: b.N/2 + 1, W: b.N/2 + 1,
				ThinkTime: time.Duration(200+rng.IntN(400)) * time.Millisecond,
				Timeout:   pick(rng, 300*time.Millisecond, time.Second, 3*time.Second), MaxAttempts: 1 + rng.IntN(4),
			}
			if !strict {
				s.R, s.W = 1+rng.IntN(b.N), 1+rng.IntN(b.N)
			}
			p.Sessions = append(p.Sessions, s)
		}
	}
}

func (p *Plan) hasBatches() bool {
	return slices.ContainsFunc(p.Sessions, func(s Session) bool { return s.UseBatches })
}

// batchCounts counts the WriteBatch and ReadDigests requests that clients' batches cause between nodes.
type batchCounts struct{ writes, reads atomic.Int64 }

func (c *batchCounts) count(m message) {
	if m.kind == "WriteBatch" && !m.isReply {
		c.writes.Add(1)
	}
	if m.request.GetReadDigests() != nil {
		c.reads.Add(1)
	}
}

// batchedWrite is one put or delete in a batch or a Frame.
type batchedWrite struct {
	oldWrite
	// response and err are the result of the batch request for this write.
	response *pb.PutResponse
	err      error
}

// runBatchStep reads items of several partition keys in one request, and then overwrites or deletes them
// in another. Sometimes it repeats an earlier write as a single request instead.
func (s *session) runBatchStep() {
	if s.rng.IntN(10) == 0 {
		s.resendOldWrite()
		return
	}
	var keys []history.Key
	for range maxSharedItems {
		if key := s.pickKey(); !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	contexts := s.batchGet(keys)
	keys = slices.DeleteFunc(keys, func(key history.Key) bool {
		_, wasRead := contexts[key]
		return !wasRead || key == s.registerKey()
	})
	if s.rng.IntN(4) == 0 {
		s.batchDelete(keys, contexts)
	} else {
		s.batchPut(keys, contexts)
	}
}

// batchGet reads keys with one request, and returns the contexts of the reads that succeeded.
func (s *session) batchGet(keys []history.Key) map[history.Key]causalContext {
	req := &pb.BatchGetRequest{
		Bucket: s.Bucket, Options: &pb.ReadOptions{R: s.consistencyLevel(s.R), Mode: quorumMode(s.Strict)},
	}
	ops := make([]*history.Op, len(keys))
	for i, key := range keys {
		ops[i], req.Keys = s.newOp(history.Read, key), append(req.Keys, keyOf(key))
		s.log.Begin(ops[i])
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.Timeout)
	defer cancel()
	resp, batchErr := s.c.kv(pick(s.rng, s.c.activeNodes()...)).BatchGet(ctx, req)
	contexts := map[history.Key]causalContext{}
	for i, op := range ops {
		got, err := itemResult(resp.GetResults(), i, batchErr)
		op.Attempts, op.Outcome = 1, history.Done
		if err != nil {
			op.Outcome, op.Error = history.Refused, err.Error()
		}
		if from := s.finishRead(op, got.GetOk(), err); err == nil {
			contexts[op.Key] = from
		}
	}
	return contexts
}

// batchPut overwrites keys and creates some new items, with one request.
func (s *session) batchPut(keys []history.Key, contexts map[history.Key]causalContext) {
	req := &pb.BatchPutRequest{
		Bucket: s.Bucket, Options: &pb.WriteOptions{W: s.consistencyLevel(s.W), Mode: quorumMode(s.Strict)},
	}
	var writes []*batchedWrite
	for i := range len(keys) + newItemsPerBatch {
		key := s.freshKey()
		if i < len(keys) {
			key = keys[i]
		}
		from := contexts[key]
		if s.numValues%setOneIn == 0 {
			from = wildcardContext
		}
		w := s.beginBatched(s.newPut(key), from)
		writes, req.Items = append(writes, w), append(req.Items, &pb.BatchPutItem{
			Key: keyOf(key), Value: []byte(w.op.Value), Context: w.context, RequestId: w.id[:],
			Attempt: s.nextAttempt(&w.op),
		})
	}
	s.delayBatch()
	ctx, cancel := context.WithTimeout(context.Background(), s.Timeout)
	defer cancel()
	resp, batchErr := s.c.kv(pick(s.rng, s.c.activeNodes()...)).BatchPut(ctx, req)
	for i, w := range writes {
		result, err := itemResult(resp.GetResults(), i, batchErr)
		w.response, w.err = result.GetOk(), err
	}
	s.finishBatched(writes)
}

// batchDelete deletes keys with one request. About half of the deletes have no context.
func (s *session) batchDelete(keys []history.Key, contexts map[history.Key]causalContext) {
	req := &pb.BatchDeleteRequest{
		Bucket: s.Bucket, Options: &pb.WriteOptions{W: s.consistencyLevel(s.W), Mode: quorumMode(s.Strict)},
	}
	var writes []*batchedWrite
	for _, key := range keys {
		w := s.beginBatched(s.newOp(history.Delete, key), pick(s.rng, contexts[key], causalContext{}))
		writes, req.Items = append(writes, w), append(req.Items, &pb.BatchDeleteItem{
			Key: keyOf(key), Context: w.context, RequestId: w.id[:],
			Attempt: s.nextAttempt(&w.op),
		})
	}
	s.delayBatch()
	ctx, cancel := context.WithTimeout(context.Background(), s.Timeout)
	defer cancel()
	resp, batchErr := s.c.kv(pick(s.rng, s.c.activeNodes()...)).BatchDelete(ctx, req)
	for i, w := range writes {
		result, err := itemResult(resp.GetResults(), i, batchErr)
		w.response, w.err = asPutResponse(result.GetOk()), err
	}
	s.finishBatched(writes)
}

// delayBatch ages the request IDs of a batch, as a proxy or a slow link would.
func (s *session) delayBatch() {
	if s.MaxBatchDelay > 0 && oneIn(s.rng, 2) {
		time.Sleep(between(s.rng, 0, s.MaxBatchDelay))
	}
}

// itemResult returns the result of item i of a batch, and the error of the item or the whole batch.
func itemResult[R interface{ GetError() *spb.Status }](results []R, i int, batchErr error) (none R, _ error) {
	if batchErr != nil {
		return none, batchErr
	}
	return results[i], status.ErrorProto(results[i].GetError())
}

// beginBatched records the start of a write in a batch.
func (s *session) beginBatched(op *history.Op, from causalContext) *batchedWrite {
	id := s.prepareWrite(op, from)
	s.log.Begin(op)
	return &batchedWrite{oldWrite: oldWrite{op: *op, id: id, context: from.token}}
}

// finishBatched ends the writes of a batch, and retries the failed ones individually. It ends the
// successful ones first, because a later end time would hide stale reads from the checkers.
func (s *session) finishBatched(writes []*batchedWrite) {
	for _, failed := range []bool{false, true} {
		for _, w := range writes {
			if (w.err != nil) != failed {
				continue
			}
			resp, err := s.retry(&w.op, func(ctx context.Context) (*pb.PutResponse, error) {
				if w.op.Attempts == 1 {
					return w.response, w.err
				}
				return s.sendOnce(ctx, &w.op, w.id, w.context)
			})
			s.finishWrite(&w.op, resp, err)
			s.saveForResend(w.oldWrite)
		}
	}
}
