package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
)

// Frame is a set of single writes that a session sends in one frame of a KV.Session stream. They reach
// their coordinator at the same instant, which in fake time is the only way for writes to form a group.
type Frame struct {
	// At is the time to send the frame, relative to the start of the workload.
	At time.Duration
	// Nodes lists the nodes that may receive the frame. Nil means all.
	Nodes []int
}

const (
	// numRandomFrames is the number of a session's frames that are unrelated to faults.
	numRandomFrames = 20
	// maxFaultDistance is the longest time between the start of a fault and the frame that accompanies it.
	maxFaultDistance = 2 * time.Millisecond
)

// addFrameSessions adds a session that sends frames to one bucket with siblings, and one for last-write-wins.
// The plan's faults must be final.
func (p *Plan) addFrameSessions(rng *rand.Rand) {
	for _, policy := range []history.Policy{history.Siblings, history.LWW} {
		buckets := slices.DeleteFunc(slices.Clone(p.Buckets), func(b Bucket) bool { return b.Policy != policy })
		if len(buckets) == 0 {
			continue
		}
		b := pick(rng, buckets...)
		s := Session{
			Bucket: b.Name, Frames: p.generateFrames(rng), Strict: !oneIn(rng, 3), R: b.N/2 + 1, W: b.N/2 + 1,
			Timeout:     pick(rng, 300*time.Millisecond, time.Second) + 4*p.Regions.RoundTrip,
			MaxAttempts: 1 + rng.IntN(3), UseMajorityLevel: p.hasResizes(),
		}
		if !s.UseMajorityLevel && oneIn(rng, 2) {
			s.W = pick(rng, 1, b.N, b.N)
			s.R = b.N - s.W + 1
		}
		p.Sessions = append(p.Sessions, s)
	}
}

// generateFrames schedules frames at random times, and one at the start of each fault. Writes leave their
// groups only until the coordinator has noticed a fault, because it then forms none with the affected owners.
func (p *Plan) generateFrames(rng *rand.Rand) (frames []Frame) {
	for range numRandomFrames {
		at := between(rng, 0, p.Duration-p.ClientPause)
		if at > clientPauseStart {
			at += p.ClientPause
		}
		frames = append(frames, Frame{At: at})
	}
	for _, f := range p.Faults {
		offset := time.Duration(rng.Int64N(int64(2*maxFaultDistance))) - maxFaultDistance
		frames = append(frames, Frame{At: f.At + offset, Nodes: pick(rng, f.Nodes, nil)})
	}
	slices.SortFunc(frames, func(a, b Frame) int { return cmp.Compare(a.At, b.At) })
	return frames
}

// runFrames sends the session's frames, except those whose time passes while it is busy. After each
// frame, it reads one of the items through any node.
func (s *session) runFrames(ctx context.Context) {
	for _, f := range s.Frames {
		at := s.log.start.Add(f.At)
		if time.Now().After(at) {
			continue
		}
		shared := s.pickKey()
		from, wasRead := s.get(shared)
		if sleep(ctx, time.Until(at)) != nil {
			return
		}
		writes := s.beginFreshPuts()
		if wasRead && shared != s.registerKey() {
			writes = append(writes, s.beginOverwrites(shared, from)...)
		}
		if len(s.savedWrites) > 0 && oneIn(s.rng, 3) {
			retry := &batchedWrite{oldWrite: s.takeOldWrite()}
			s.log.Begin(&retry.op)
			writes = append(writes, retry)
		}
		s.rng.Shuffle(len(writes), func(i, j int) { writes[i], writes[j] = writes[j], writes[i] })
		nodes := f.Nodes
		if len(nodes) == 0 {
			nodes = s.c.activeNodes()
		}
		s.sendFrame(pick(s.rng, nodes...), writes)
		s.get(writes[0].op.Key)
	}
}

// beginFreshPuts begins one to three puts to each of several new items. Many items share a partition key,
// so that their writes stay together if they are forwarded.
func (s *session) beginFreshPuts() (writes []*batchedWrite) {
	common := s.freshKey().Partition
	for range 2 + s.rng.IntN(4) {
		key := s.freshKey()
		key.Partition = pick(s.rng, key.Partition, common)
		for range pick(s.rng, 1, 1, 2, 3) {
			writes = append(writes, s.beginBatched(s.newPut(key), causalContext{}))
		}
	}
	return writes
}

// beginOverwrites begins one to three puts and deletes of an item, all with the same context.
func (s *session) beginOverwrites(key history.Key, from causalContext) (writes []*batchedWrite) {
	for range 1 + s.rng.IntN(3) {
		if len(from.token) > 0 && oneIn(s.rng, 3) {
			writes = append(writes, s.beginBatched(s.newOp(history.Delete, key), from))
		} else {
			writes = append(writes, s.beginBatched(s.newPut(key), from))
		}
	}
	return writes
}

// sendFrame sends writes to a node in one frame. It ends each successful write when its reply arrives,
// and then retries the others individually.
func (s *session) sendFrame(to int, writes []*batchedWrite) {
	frame := new(pb.SessionRequests)
	unanswered := map[uint64]*batchedWrite{}
	for i, w := range writes {
		unanswered[uint64(i)] = w
		frame.Requests = append(frame.Requests, s.sessionRequest(uint64(i), w))
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.Timeout)
	defer cancel()
	stream, err := s.c.kv(to).Session(ctx)
	if err == nil {
		_ = stream.Send(frame) // Recv reports why the stream has ended
	}
	for err == nil && len(unanswered) > 0 {
		var replies *pb.SessionReplies
		replies, err = stream.Recv()
		for _, reply := range replies.GetReplies() {
			w := unanswered[reply.GetId()]
			if w == nil {
				panic(fmt.Sprintf("sim: %s answered call %d, which is not in flight", nodeName(to), reply.GetId()))
			}
			delete(unanswered, reply.GetId())
			w.response = cmp.Or(reply.GetPut(), asPutResponse(reply.GetDelete()))
			if w.err = status.ErrorProto(reply.GetError()); w.err == nil {
				s.finishBatched([]*batchedWrite{w})
			}
		}
	}
	cancel()
	if err != nil && reasonOf(err) != "NOT_READY" { // no other reason rules out that the calls were executed
		err = fmt.Errorf("the stream has ended: %s", err.Error())
	}
	for _, w := range unanswered {
		w.err = err
	}
	s.finishBatched(slices.DeleteFunc(slices.Clone(writes), func(w *batchedWrite) bool { return w.err == nil }))
}

func (s *session) sessionRequest(id uint64, w *batchedWrite) *pb.SessionRequest {
	req := &pb.SessionRequest{Id: id, TimeoutUs: uint64(s.Timeout.Microseconds())}
	options := &pb.WriteOptions{W: s.consistencyLevel(s.W), Mode: quorumMode(s.Strict)}
	if w.op.Kind == history.Put {
		req.Body = &pb.SessionRequest_Put{Put: &pb.PutRequest{
			Bucket: s.Bucket, Key: keyOf(w.op.Key), Value: []byte(w.op.Value), Context: w.context, RequestId: w.id[:],
			Options: options,
			Attempt: s.nextAttempt(&w.op),
		}}
	} else {
		req.Body = &pb.SessionRequest_Delete{Delete: &pb.DeleteRequest{
			Bucket: s.Bucket, Key: keyOf(w.op.Key), Context: w.context, RequestId: w.id[:], Options: options,
			Attempt: s.nextAttempt(&w.op),
		}}
	}
	return req
}

// undecodableLogMessage is logged by a replica that cannot decode the state in a write. The coordinator
// may then send the write again, so the history need not show that a buffer was recycled too early.
const undecodableLogMessage = "received a write whose state cannot be decoded"

// checkStoredKeys returns an error if a store has an item whose partition key does not match its token. A
// replica stores such an item if it recycles a buffer too early, while repair restores the real one.
func (r *run) checkStoredKeys(s *storage.Store) error {
	for _, b := range r.plan.Buckets {
		id := r.bucketIDs[b.Name]
		items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: id, KeysOnly: true, SkipCorrupt: true})
		if err != nil {
			return err
		}
		for _, item := range items {
			key, err := storage.DecodeRangeKey(id, item.Key)
			if err != nil {
				return err
			}
			if ring.Token(key.Token) != ring.TokenOf(id, key.Partition) {
				return fmt.Errorf("bucket %s has the partition key %q under the token of another", b.Name, key.Partition)
			}
		}
	}
	return nil
}
