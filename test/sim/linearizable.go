package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// linearBucket is the name of the linearizable bucket.
const linearBucket = "line"

// addLinearizableBucket adds a linearizable bucket and its sessions. It uses a separate random
// source, so the rest of the plan is unaffected.
func (p *Plan) addLinearizableBucket(rng *rand.Rand) {
	if len(p.Buckets) == 1 {
		return // memory-only plan: a linearizable bucket's syncs would persist all writes
	}
	b := Bucket{Name: linearBucket, Policy: history.Linear, N: 3, NumContendedItems: pick(rng, 1, 3)}
	p.Buckets = append(p.Buckets, b)
	for range numLinearizableSessions {
		s := Session{
			Bucket: b.Name, Strict: true, R: b.N/2 + 1, W: b.N/2 + 1,
			ThinkTime: time.Duration(50+rng.IntN(300)) * time.Millisecond,
			Timeout:   pick(rng, 300*time.Millisecond, time.Second, 3*time.Second), MaxAttempts: 1 + rng.IntN(4),
		}
		for a := range set {
			if rng.IntN(3) > 0 {
				s.ActionWeights[a] = 1 + rng.IntN(3)
			}
		}
		s.ActionWeights[freshPut], s.ActionWeights[burstPuts] = 0, min(s.ActionWeights[burstPuts], 1)
		s.ActionWeights[compareAndSet] += 2
		s.ActionWeights[add] += 2
		s.ActionWeights[resendWrite]++
		p.Sessions = append(p.Sessions, s)
	}
}

const numLinearizableSessions = 3

// readLinearizable takes turns between a get, a batch and a query, so that the checker holds all of them to the same rule.
func (s *session) readLinearizable(ctx context.Context, key history.Key) (*pb.GetResponse, error) {
	kv, options := s.kv(), &pb.ReadOptions{R: s.consistencyLevel(s.R), Mode: quorumMode(s.Strict)}
	switch s.numReads++; s.numReads % 3 {
	case 1:
		resp, err := kv.BatchGet(ctx, &pb.BatchGetRequest{Bucket: s.Bucket, Keys: []*pb.ItemKey{keyOf(key)}, Options: options})
		result, err := itemResult(resp.GetResults(), 0, err)
		return result.GetOk(), err
	case 2:
		resp, err := kv.Query(ctx, &pb.QueryRequest{Bucket: s.Bucket, PartitionKey: []byte(key.Partition), Options: options})
		for _, item := range resp.GetItems() {
			if string(item.GetKey().GetSortKey()) == key.Sort {
				return &pb.GetResponse{Versions: item.GetVersions(), Context: item.GetContext()}, nil
			}
		}
		if len(resp.GetNextPageToken()) == 0 { // otherwise the page may have ended before the item
			return &pb.GetResponse{}, err
		}
	}
	return kv.Get(ctx, &pb.GetRequest{Bucket: s.Bucket, Key: keyOf(key), Options: options})
}

// increment increments the current counter, sometimes conditional on a minimum value.
func (s *session) increment() {
	item, amount := s.increments.Next()
	op := s.newOp(history.Add, history.Key{Bucket: s.Bucket, Partition: "number", Sort: item})
	op.Amount = amount
	var cond *pb.Condition
	if s.rng.IntN(4) == 0 {
		op.If.AtLeast = amount / 2
		cond = &pb.Condition{Is: &pb.Condition_AtLeast{AtLeast: op.If.AtLeast}}
	}
	s.conditionalWrite(op, cond)
	if s.rng.IntN(3) == 0 {
		s.get(op.Key)
	}
}

func (s *session) putIfAbsent(key history.Key) {
	op := s.newOp(history.Put, key)
	op.If.Absent = true
	s.conditionalWrite(op, &pb.Condition{Is: &pb.Condition_Absent{Absent: true}})
}

// compareAndSet reads an item and then writes it on condition that it is unchanged.
func (s *session) compareAndSet(key history.Key) {
	op := s.newOp(history.Read, key)
	from, ok := s.read(op)
	if !ok || len(op.Versions) == 0 {
		s.putIfAbsent(key)
		return
	}
	v := op.Versions[0]
	cond := pick(s.rng,
		&pb.Condition{Is: &pb.Condition_Version{Version: &pb.Dot{Actor: uint64(v.Dot.Actor), Hlc: uint64(v.Dot.HLC)}}},
		&pb.Condition{Is: &pb.Condition_Value{Value: []byte(v.Value)}},
		&pb.Condition{Is: &pb.Condition_Context{Context: from.token}},
	)
	kind := pick(s.rng, history.Put, history.Put, history.Put, history.Delete)
	change := s.newOp(kind, key)
	change.If.LastWrite = v.Write
	s.conditionalWrite(change, cond)
}

// conditionalWrite issues a new conditional write.
func (s *session) conditionalWrite(op *history.Op, cond *pb.Condition) {
	id := s.requestID()
	op.Write = history.IDOf(id)
	m := &pb.ChangeRequest{Bucket: s.Bucket, Key: keyOf(op.Key), Condition: cond, RequestId: id[:]}
	switch op.Kind {
	case history.Put:
		s.numValues++
		op.Value = fmt.Sprintf("v%d-%d", s.index, s.numValues)
		m.Action = &pb.ChangeRequest_Put{Put: []byte(op.Value)}
	case history.Delete:
		m.Action = &pb.ChangeRequest_Delete{Delete: true}
	default:
		m.Action = &pb.ChangeRequest_Add{Add: op.Amount}
	}
	s.sendChange(op, m)
	// Save the write for a later resend, unless its condition failed on the first attempt. Replicas
	// do not record such a rejection, so a resend would count as a new write.
	if !op.ConditionFailed || op.Attempts > 1 {
		m.Again = true
		s.saveForResend(oldWrite{op: *op, conditionalReq: m})
	}
}

// sendChange retries a conditional write until its outcome is known or no attempts remain.
func (s *session) sendChange(op *history.Op, m *pb.ChangeRequest) {
	s.log.Begin(op)
	delete(s.lastWriteContext, op.Key)
	var resp *pb.ChangeResponse
	_, err := s.retry(op, func(ctx context.Context) (*pb.PutResponse, error) {
		again := proto.CloneOf(m)
		again.Again = m.Again || op.Attempts > 1
		var err error
		resp, err = s.c.kv(s.pickNode()).Change(ctx, again)
		return nil, err
	})
	if err == nil {
		s.recordChangeResult(op, resp)
	}
	s.log.end(op)
}

// recordChangeResult records the response to a conditional write in op.
func (s *session) recordChangeResult(op *history.Op, resp *pb.ChangeResponse) {
	op.Repeated = resp.GetRepeated()
	if resp.GetRefused() != 0 {
		op.Outcome, op.ConditionFailed, op.Error = history.Refused, true, resp.GetMessage()
		if resp.GetPresent() != nil {
			op.Versions = versionsOf([]*pb.Version{resp.GetPresent()})
		}
		return
	}
	op.Acks = s.modeledCount(resp.GetAcknowledged())
	if resp.GetDot() == nil {
		return // overwritten by a later write
	}
	op.Dot = dotOf(resp.GetDot())
	if op.Kind == history.Add {
		op.Value = strconv.FormatInt(resp.GetNumber(), 10)
	}
	s.lastWriteContext[op.Key] = causalContext{resp.GetContext(), []history.WriteID{op.Write}}
}
