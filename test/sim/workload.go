package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/lines"
)

// historyLog collects the history of a run. The plan bounds its size, because each session issues one
// operation, batch or frame at a time.
type historyLog struct {
	*history.Recorder
	start time.Time
	trace *trace
	in    *injector

	mu sync.Mutex
	// writtenKeys holds, by bucket and partition key, the sort keys of the writes that have ended.
	writtenKeys map[history.Key][]string
}

// noteWritten adds key to writtenKeys.
func (l *historyLog) noteWritten(key history.Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.writtenKeys == nil {
		l.writtenKeys = map[history.Key][]string{}
	}
	partition := history.Key{Bucket: key.Bucket, Partition: key.Partition}
	if i, found := slices.BinarySearch(l.writtenKeys[partition], key.Sort); !found {
		l.writtenKeys[partition] = slices.Insert(l.writtenKeys[partition], i, key.Sort)
	}
}

// sortKeysOf returns the sort keys that have been written under a key without one, in order.
func (l *historyLog) sortKeysOf(partition history.Key) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.writtenKeys[partition])
}

// end records a finished operation.
func (l *historyLog) end(op *history.Op) {
	op.DuringFault = l.in.hadFaultDuring(l.start.Add(op.Start), time.Now())
	l.End(op)
	if op.Kind != history.Read {
		l.noteWritten(op.Key)
	}
	l.trace.add(clientHost, "%s", formatOp(op))
}

// formatOp formats an operation as one trace line.
func formatOp(op *history.Op) string {
	mode := "sloppy"
	if op.Strict {
		mode = "strict"
	}
	if op.Level != "" {
		mode += strings.TrimRight(" "+string(op.Level)+" "+op.Datacenter, " ")
	}
	if op.HasToken {
		mode = "with token, " + mode
	}
	text := fmt.Sprintf("op %d, session %d: %s %v %s %d, from %.6f, %s", op.Index, op.Session, op.Kind, op.Key, mode,
		op.Quorum,
		op.Start.Seconds(), op.Outcome)
	if op.Kind != history.Read {
		text += fmt.Sprintf(" %.12s %q saw %.12q dot %v acks %d", op.Write, op.Value, op.ContextWrites, op.Dot, op.Acks)
	}
	if op.ReplacesAll {
		text += ", replaces all"
	}
	if op.Stale {
		text += ", stale"
	}
	if op.If != (history.Condition{}) || op.ConditionFailed {
		text += fmt.Sprintf(" if %.12v, judged %t vague %t repeated %t", op.If, op.ConditionFailed, op.VersionsOmitted, op.Repeated)
	}
	for _, v := range op.Versions {
		text += fmt.Sprintf(" [%.12s %q %v]", v.Write, v.Value, v.Dot)
	}
	if op.Error != "" {
		text += ": " + op.Error
	}
	return text
}

// causalContext is a context token and the writes that it covers.
type causalContext struct {
	token         []byte
	coveredWrites []history.WriteID
}

// wildcardContext turns a put into a set.
var wildcardContext = causalContext{token: []byte("*")}

// session is a running client. Unlike the sessions of test/workload, it can call nodes directly and
// repeat old writes, and it derives all its choices from the plan's seed.
type session struct {
	Session
	index  int
	bucket Bucket
	// The plan's key rotation interval and number of contended partition keys.
	keyRotationInterval    time.Duration
	numPartitionKeys       int
	c                      *cluster
	log                    *historyLog
	rng                    *rand.Rand
	requestIDSource        *seededReader
	libraryClient          *client.Client // nil if the session calls nodes directly
	clientCoordinatedReads int            // client-coordinated reads; set by close
	numValues, numReads    int
	lastNode               int                           // the node that kv chose last
	lastWriteContext       map[history.Key]causalContext // context of the session's last write to each item
	savedWrites            []oldWrite                    // writes that may be repeated
	increments             *lines.IncrementGenerator     // shared by all sessions

	// mayHaveApplied holds the writes of which an attempt was not rejected. It may be nil.
	mayHaveApplied map[history.WriteID]bool

	// promises gives each direct attempt a new expiry. Only scripts set it, and they do the waiting.
	promises bool
	// waitsForPromises is the equivalent for one call, which does the waiting itself.
	waitsForPromises bool

	touches     []touch
	maxReplicas int // the bucket's largest N in the plan
	// token and libraryToken hold the session token of direct calls and of the library.
	token        string
	libraryToken *client.Session
}

// oldWrite is an earlier write, saved so that the session can resend it unchanged.
type oldWrite struct {
	op             history.Op
	id             causal.RequestID
	context        []byte
	conditionalReq *pb.ChangeRequest // nil for a plain put or delete
}

// maxOldWrites limits the writes that a session saves for resending.
const maxOldWrites = 20

func (s *session) run(ctx context.Context) {
	if s.Until > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, s.log.start.Add(s.Until))
		defer cancel()
		_ = sleep(ctx, time.Until(s.log.start.Add(s.From))) // the loop below ends if ctx has ended
	}
	if s.Frames != nil {
		s.runFrames(ctx)
		return
	}
	total := 0
	for _, w := range s.ActionWeights {
		total += w
	}
	for sleep(ctx, time.Duration(s.rng.ExpFloat64()*float64(s.ThinkTime))) == nil {
		if s.SingleWriter {
			s.writeRegister()
			continue
		}
		if s.UseBatches {
			s.runBatchStep()
			continue
		}
		if s.Touches {
			s.touch(s.pickKey())
			continue
		}
		if s.WritesHotKey {
			s.writeHotKey()
			continue
		}
		at := s.rng.IntN(total)
		for a, w := range s.ActionWeights {
			if at -= w; at < 0 {
				s.runAction(action(a), s.pickKey())
				break
			}
		}
	}
}

// pickKey picks an item shared by the bucket's sessions. Items share a few partition keys, so that
// queries return several.
func (s *session) pickKey() history.Key {
	if s.bucket.Policy != history.Linear && s.rng.IntN(6) == 0 {
		return s.registerKey() // only the register session writes this key
	}
	n := s.rng.IntN(s.bucket.NumContendedItems)
	return history.Key{
		Bucket: s.Bucket, Partition: fmt.Sprintf("p%d", n%s.numPartitionKeys),
		Sort: fmt.Sprintf("%d-%d", time.Since(s.log.start)/s.keyRotationInterval, n/s.numPartitionKeys),
	}
}

// freshKey returns a new key that no other session writes.
func (s *session) freshKey() history.Key {
	return history.Key{
		Bucket: s.Bucket, Partition: fmt.Sprintf("fresh%d", s.numValues%8),
		Sort: fmt.Sprintf("%d-%d", s.index, s.numValues),
	}
}

func (s *session) registerKey() history.Key {
	return history.Key{Bucket: s.Bucket, Partition: "register-" + s.Bucket}
}

// writeRegister performs one step of a single-writer session. It overwrites the item with its last
// write's context, and reads first if it has none, or at random.
func (s *session) writeRegister() {
	key := s.registerKey()
	from, ok := s.lastWriteContext[key]
	if !ok || s.rng.IntN(5) == 0 {
		if from, ok = s.get(key); !ok {
			return
		}
	}
	s.put(key, from)
}

// writeHotKey overwrites the session's hot item. Occasionally it instead retries an earlier write, whose
// request ID may have been evicted from the item's causal history.
func (s *session) writeHotKey() {
	if s.rng.IntN(50) == 0 {
		s.resendOldWrite()
		return
	}
	s.runAction(chainedPut, history.Key{Bucket: s.Bucket, Partition: "hot"})
}

func (s *session) runAction(a action, key history.Key) {
	if a != query && key == s.registerKey() {
		a = read
	}
	switch a {
	case freshPut:
		s.put(s.freshKey(), causalContext{})
	case burstPuts:
		key := s.freshKey()
		for range 2 + s.rng.IntN(3) {
			s.put(key, s.lastWriteContext[key])
		}
	case blindPut:
		s.put(key, causalContext{})
	case set:
		s.put(key, wildcardContext)
	case update, updateTwice:
		from, ok := s.get(key)
		if !ok {
			return
		}
		s.put(key, from)
		if a == updateTwice {
			s.put(key, from)
		}
	case chainedPut:
		from, ok := s.lastWriteContext[key]
		if !ok {
			from, _ = s.get(key)
		}
		s.put(key, from)
	case readThenDelete:
		if from, ok := s.get(key); ok && len(from.token) > 0 {
			s.delete(key, from)
			if from, ok := s.lastWriteContext[key]; ok && s.rng.IntN(2) == 0 {
				s.put(key, from) // recreate the item
			}
		}
	case deleteBlind:
		s.delete(key, causalContext{})
	case read:
		s.get(key)
	case query:
		s.query(fmt.Sprintf("p%d", s.rng.IntN(s.numPartitionKeys)))
	case resendWrite:
		s.resendOldWrite()
	case putIfAbsent:
		s.putIfAbsent(key)
	case compareAndSet:
		s.compareAndSet(key)
	case add:
		s.increment()
	}
}

func (s *session) newOp(kind history.Kind, key history.Key) *history.Op {
	op := &history.Op{
		Session: s.index, Kind: kind, Key: key, Strict: s.Strict, NeedsOwners: true,
		Quorum: s.W, MemoryDurability: s.bucket.MemoryDurability,
	}
	op.HasToken = s.UseSessionToken
	if kind == history.Read {
		op.Quorum, op.MemoryDurability = s.R, false
	}
	op.Level = s.datacenterLevel(op.Quorum)
	return op
}

func (s *session) put(key history.Key, from causalContext) { s.write(s.newPut(key), from) }

// newPut returns a put with a unique value.
func (s *session) newPut(key history.Key) *history.Op {
	s.numValues++
	op := s.newOp(history.Put, key)
	op.Value = fmt.Sprintf("v%d-%d", s.index, s.numValues)
	if s.UseDatacenterLevels && s.numValues%3 == 0 || s.PadsValues {
		op.Value += strings.Repeat("~", relayedValueBytes)
	}
	return op
}

func (s *session) delete(key history.Key, from causalContext) {
	s.write(s.newOp(history.Delete, key), from)
}

// write issues a new write and saves it for a later resend.
func (s *session) write(op *history.Op, from causalContext) {
	id := s.prepareWrite(op, from)
	s.waitsForPromises = s.PromisesSets && op.ReplacesAll && op.DeclaresRetries && s.bucket.Policy == history.Siblings
	s.send(op, id, from.token)
	s.waitsForPromises = false // a resend promises nothing
	s.saveForResend(oldWrite{op: *op, id: id, context: from.token})
}

// prepareWrite generates a request ID for op, and records it in op together with the context.
func (s *session) prepareWrite(op *history.Op, from causalContext) causal.RequestID {
	id := s.requestID()
	op.DeclaresRetries = !s.OmitsAttempt
	op.ReplacesAll = op.Kind == history.Delete && len(from.token) == 0 || slices.Equal(from.token, wildcardContext.token)
	op.MayBeOptimistic = op.ReplacesAll && op.DeclaresRetries && (s.PromisesSets || s.promises || s.libraryClient != nil)
	op.Write, op.ContextWrites, op.Blind =
		history.IDOf(id), from.coveredWrites, len(from.token) == 0 && !op.ReplacesAll
	if s.bucket.Policy == history.Linear && len(from.coveredWrites) > 0 {
		op.If.LastWrite = from.coveredWrites[0] // the context acts as a condition on the last write
	}
	return id
}

// nextAttempt returns what the next request of a write says about its earlier ones.
func (s *session) nextAttempt(op *history.Op) pb.Attempt {
	switch {
	case !op.DeclaresRetries:
		return pb.Attempt_ATTEMPT_UNSPECIFIED
	case s.mayHaveApplied[op.Write]:
		return pb.Attempt_ATTEMPT_RETRY
	}
	return pb.Attempt_ATTEMPT_FIRST
}

// recordAttempt notes the result of an attempt for nextAttempt.
func (s *session) recordAttempt(op *history.Op, err error) {
	if s.mayHaveApplied == nil {
		s.mayHaveApplied = map[history.WriteID]bool{}
	}
	if err == nil || !isDefiniteFailure(err) {
		s.mayHaveApplied[op.Write] = true
	}
}

func (s *session) requestID() causal.RequestID {
	id, err := causal.NewRequestID(time.Now().Add(s.ClockOffset).UnixMilli(), s.requestIDSource)
	if err != nil {
		panic(err) // seededReader never fails
	}
	return id
}

func (s *session) saveForResend(w oldWrite) {
	// The resend of an acknowledged write stands for a delayed attempt. The library would make it a new call with a new
	// promise, which may replace the writes before it.
	isNewCall := s.libraryClient != nil && w.op.DeclaresRetries && w.op.Outcome == history.Done &&
		(w.op.ReplacesAll || s.bucket.Policy == history.LWW)
	if len(s.savedWrites) < maxOldWrites && !isNewCall {
		s.savedWrites = append(s.savedWrites, w)
	}
}

// resendOldWrite resends an old write unchanged, as a client would after losing the response.
func (s *session) resendOldWrite() {
	if len(s.savedWrites) == 0 {
		return
	}
	w := s.takeOldWrite()
	if w.conditionalReq != nil {
		s.sendChange(&w.op, w.conditionalReq)
		return
	}
	s.send(&w.op, w.id, w.context)
}

// takeOldWrite removes a random saved write, and returns it without its result.
func (s *session) takeOldWrite() oldWrite {
	i := s.rng.IntN(len(s.savedWrites))
	w := s.savedWrites[i]
	s.savedWrites = slices.Delete(s.savedWrites, i, i+1)
	op := &w.op
	op.Repeated, op.Dot, op.Acks, op.Fallbacks, op.Error, op.Attempts = false, causal.Dot{}, 0, 0, "", 0
	op.ConditionFailed, op.VersionsOmitted, op.Versions = false, false, nil
	return w
}

// send retries a write until its outcome is known or no attempts remain.
func (s *session) send(op *history.Op, id causal.RequestID, token []byte) {
	s.log.Begin(op)
	var lostUntil time.Time
	w, err := s.retry(op, func(ctx context.Context) (*pb.PutResponse, error) {
		sent := time.Now()
		w, err := s.sendOnce(ctx, op, id, token)
		if err != nil && s.waitsForPromises && s.libraryClient == nil {
			lostUntil = sent.Add(causal.PromiseLifetime + maxClockOffset + time.Millisecond)
		}
		return w, err
	})
	time.Sleep(time.Until(lostUntil))
	s.finishWrite(op, w, err)
}

// finishWrite records the result of a write's last attempt and ends the operation.
func (s *session) finishWrite(op *history.Op, w *pb.PutResponse, err error) {
	delete(s.lastWriteContext, op.Key)
	if err == nil {
		op.Dot = dotOf(w.GetDot())
		op.Acks, op.Fallbacks = s.modeledCount(w.GetAcknowledged()), s.modeledCount(w.GetFallbacks())
		op.Repeated = w.GetRepeated()
		s.recordDatacenter(op)
		op.AckedBy = ackedBy(w.GetExplain())
		overtaken := s.bucket.Policy == history.Linear && op.Dot == (causal.Dot{}) // the context covers later writes
		if len(w.GetContext()) > 0 && !overtaken {
			s.lastWriteContext[op.Key] = causalContext{w.GetContext(), []history.WriteID{op.Write}}
		}
	}
	s.log.end(op)
}

// ackedBy returns the nodes that acknowledged a write, according to its explain trace.
func ackedBy(e *pb.Explain) (out []history.Ack) {
	for _, t := range e.GetReplicas() {
		if (t.GetAction() == "write" || t.GetAction() == "relay") && t.GetOutcome() == "ok" {
			out = append(out, history.Ack{Node: t.GetNode(), Fallback: t.GetFallback()})
		}
	}
	return out
}

func dotOf(d *pb.Dot) causal.Dot {
	return causal.Dot{Actor: causal.Actor(d.GetActor()), HLC: causal.HLC(d.GetHlc())}
}

func (s *session) sendOnce(
	ctx context.Context, op *history.Op, id causal.RequestID, token []byte,
) (*pb.PutResponse, error) {
	if s.libraryClient != nil {
		return s.sendByLibrary(ctx, op, id, token)
	}
	kv := s.kv()
	o := &pb.WriteOptions{W: s.consistencyLevel(op.Quorum), Mode: quorumMode(op.Strict), Explain: s.rng.IntN(3) == 0}
	if s.promises || s.waitsForPromises {
		o.ExpiresMs = newExpiry()
	}
	key := keyOf(op.Key)
	if op.Kind == history.Put {
		return kv.Put(ctx, &pb.PutRequest{
			Bucket: s.Bucket, Key: key, Value: []byte(op.Value), Context: token, RequestId: id[:], Options: o,
			Attempt: s.nextAttempt(op),
		})
	}
	if s.DeletesAtOne {
		o.R, op.NeedsOwners = replicaCountLevel(1), false
	}
	d, err := kv.Delete(ctx, &pb.DeleteRequest{
		Bucket: s.Bucket, Key: key, Context: token, RequestId: id[:], Options: o,
		Attempt: s.nextAttempt(op),
	})
	return asPutResponse(d), err
}

// newExpiry returns the expiry of a promise that is made now.
func newExpiry() int64 { return time.Now().Add(causal.PromiseLifetime).UnixMilli() }

func asPutResponse(d *pb.DeleteResponse) *pb.PutResponse {
	return &pb.PutResponse{
		Dot: d.GetDot(), Context: d.GetContext(), Acknowledged: d.GetAcknowledged(), Fallbacks: d.GetFallbacks(),
		Repeated: d.GetRepeated(), Explain: d.GetExplain(),
	}
}

func keyOf(k history.Key) *pb.ItemKey {
	return &pb.ItemKey{PartitionKey: []byte(k.Partition), SortKey: []byte(k.Sort)}
}

func replicaCountLevel(n int) *pb.Consistency {
	return &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: uint32(n)}}
}

func quorumMode(strict bool) pb.QuorumMode {
	if strict {
		return pb.QuorumMode_QUORUM_MODE_STRICT
	}
	return pb.QuorumMode_QUORUM_MODE_SLOPPY
}

// retry retries do until it succeeds or no attempts remain, and records the outcome in op.
func (s *session) retry(
	op *history.Op, do func(ctx context.Context) (*pb.PutResponse, error),
) (*pb.PutResponse, error) {
	unknown := false
	for {
		op.Attempts++
		ctx, cancel := context.WithTimeout(context.Background(), s.Timeout)
		resp, err := do(ctx)
		cancel()
		s.recordAttempt(op, err)
		if err == nil {
			op.Outcome, op.Error = history.Done, ""
			return resp, nil
		}
		op.Error = err.Error()
		if reasonOf(err) == "PRECONDITION_FAILED" { // definitive for all attempts
			op.Outcome, op.ConditionFailed, op.VersionsOmitted = history.Refused, true, true
			return nil, err
		}
		unknown = unknown || !isDefiniteFailure(err)
		if op.Attempts >= s.MaxAttempts || s.libraryClient != nil {
			op.Outcome = history.Refused
			if unknown {
				op.Outcome = history.Unknown
			}
			return nil, err
		}
		time.Sleep(time.Duration(1+s.rng.IntN(200)) * time.Millisecond)
	}
}

// isDefiniteFailure reports whether err guarantees that the write did not and will not take effect.
func isDefiniteFailure(err error) bool {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return !errors.Is(e, client.ErrOutcomeUnknown)
	}
	reason := reasonOf(err)
	return reason != "" && reason != "OUTCOME_UNKNOWN" && reason != "INTERNAL"
}

// reasonOf returns the reason in a server error, or "" if err did not come from a node.
func reasonOf(err error) string {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == "starling" {
			return info.GetReason()
		}
	}
	return ""
}

// get reads an item and reports success. The context is empty if the item has no versions.
func (s *session) get(key history.Key) (causalContext, bool) {
	return s.read(s.newOp(history.Read, key))
}

func (s *session) read(op *history.Op) (causalContext, bool) {
	key := op.Key
	s.log.Begin(op)
	var got *pb.GetResponse
	_, err := s.retry(op, func(ctx context.Context) (*pb.PutResponse, error) {
		var err error
		if s.libraryClient != nil {
			got, err = s.getByLibrary(ctx, key)
			return nil, err
		}
		if s.bucket.Policy == history.Linear {
			got, err = s.readLinearizable(ctx, key)
			return nil, err
		}
		got, err = s.kv().Get(ctx, &pb.GetRequest{
			Bucket: s.Bucket, Key: keyOf(key),
			Options: &pb.ReadOptions{R: s.consistencyLevel(s.R), Mode: quorumMode(s.Strict)},
		})
		return nil, err
	})
	return s.finishRead(op, got, err), err == nil
}

// finishRead records the result of a read's last attempt, ends the operation and returns its context.
func (s *session) finishRead(op *history.Op, got *pb.GetResponse, err error) (out causalContext) {
	if err == nil {
		op.Versions, op.Stale = versionsOf(got.GetVersions()), got.GetStale()
		s.recordDatacenter(op)
		if len(op.Versions) > 0 {
			out.token = got.GetContext()
			for _, v := range op.Versions {
				out.coveredWrites = append(out.coveredWrites, v.Write)
			}
		}
	}
	s.log.end(op)
	return out
}

func versionsOf(list []*pb.Version) (out []history.Version) {
	for _, v := range list {
		out = append(out, history.Version{
			Write: history.IDOf(causal.RequestID(v.GetRequestId())), Dot: dotOf(v.GetDot()),
			Value: string(v.GetValue()), Tombstone: v.GetTombstone(),
		})
	}
	return out
}

// query reads all items of a partition key and records one read for each item that it returns or that has been
// written. The reads are recorded as sloppy, so that later reads need not return what they have.
func (s *session) query(partition string) {
	op := s.newOp(history.Read, history.Key{Bucket: s.Bucket, Partition: partition})
	op.Strict, op.FromQuery = false, true
	sortKeys := s.log.sortKeysOf(op.Key)
	s.log.Begin(op)
	var got *pb.QueryResponse
	_, err := s.retry(op, func(ctx context.Context) (*pb.PutResponse, error) {
		var err error
		got, err = s.c.kv(pick(s.rng, s.c.activeNodes()...)).Query(ctx, &pb.QueryRequest{
			Bucket: s.Bucket, PartitionKey: []byte(partition),
			Options: &pb.ReadOptions{R: s.consistencyLevel(s.R), Mode: quorumMode(s.Strict)},
		})
		return nil, err
	})
	if len(got.GetNextPageToken()) > 0 {
		sortKeys = nil // the page may end before any of them
	}
	found := map[string][]history.Version{}
	for _, item := range got.GetItems() {
		key := string(item.GetKey().GetSortKey())
		found[key], sortKeys = versionsOf(item.GetVersions()), append(sortKeys, key)
	}
	if err != nil || len(sortKeys) == 0 {
		s.log.end(op)
		return
	}
	slices.Sort(sortKeys)
	for i, key := range slices.Compact(sortKeys) {
		one := *op
		if i > 0 {
			s.log.Begin(&one)
			one.Start = op.Start
		}
		one.Key.Sort, one.Versions = key, found[key]
		s.log.end(&one)
	}
}

func (s *session) sendByLibrary(
	ctx context.Context, op *history.Op, id causal.RequestID, token []byte,
) (*pb.PutResponse, error) {
	o := []client.CallOption{
		client.W(client.Replicas(op.Quorum)), client.WithRequestID(id), client.InSession(s.libraryToken),
	}
	if op.DeclaresRetries {
		o = append(o, client.WithAttempt(client.Attempt(s.nextAttempt(op))))
	}
	if op.Strict {
		o = append(o, client.Strict())
	}
	if len(token) > 0 && !op.ReplacesAll {
		o = append(o, client.WithContext(client.ContextFromBytes(token)))
	}
	var w *client.Written
	var err error
	switch key := client.NewKey(op.Key.Partition, op.Key.Sort); {
	case op.Kind == history.Delete:
		w, err = s.libraryClient.Delete(ctx, s.Bucket, key, o...)
	case op.ReplacesAll:
		w, err = s.libraryClient.Set(ctx, s.Bucket, key, []byte(op.Value), o...)
	default:
		w, err = s.libraryClient.Put(ctx, s.Bucket, key, []byte(op.Value), o...)
	}
	if err != nil {
		return nil, err
	}
	return &pb.PutResponse{
		Dot: &pb.Dot{Actor: uint64(w.Dot.Actor), Hlc: uint64(w.Dot.HLC)}, Context: w.Context.Bytes(),
		Acknowledged: uint32(w.Acknowledged), Fallbacks: uint32(w.Fallbacks), Repeated: w.Repeated,
	}, nil
}

func (s *session) getByLibrary(ctx context.Context, key history.Key) (*pb.GetResponse, error) {
	o := []client.CallOption{client.R(client.Replicas(s.R)), client.InSession(s.libraryToken)}
	if s.Strict {
		o = append(o, client.Strict())
	}
	got, err := s.libraryClient.Get(ctx, s.Bucket, client.NewKey(key.Partition, key.Sort), o...)
	if err != nil {
		return nil, err
	}
	resp := &pb.GetResponse{Context: got.Context.Bytes(), Stale: got.Stale}
	for _, v := range got.Versions {
		id := v.RequestID
		resp.Versions = append(resp.Versions, &pb.Version{
			Dot: &pb.Dot{Actor: uint64(v.Dot.Actor), Hlc: uint64(v.Dot.HLC)}, Value: v.Value, Tombstone: v.Tombstone,
			RequestId: id[:],
		})
	}
	return resp, nil
}

// open creates the session's client if the session uses the client library.
func (s *session) open() error {
	if !s.UseClientLibrary {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var addrs []string
	for _, m := range s.c.members {
		addrs = append(addrs, m.cfg.ClientAddr)
	}
	opts := append(s.c.clientOptions(s.Region), client.RandomFrom(s.requestIDSource))
	cl, err := client.Open(ctx, addrs, opts...)
	s.libraryClient = cl
	if err == nil && s.UseSessionToken {
		s.libraryToken = cl.NewSession()
	}
	return err
}

func (s *session) close() {
	if s.libraryClient != nil {
		s.clientCoordinatedReads = int(s.libraryClient.Stats().Compared)
		_ = s.libraryClient.Close() // never fails
	}
}
