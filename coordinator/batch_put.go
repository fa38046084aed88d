package coordinator

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/delivery"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/ring"
)

const (
	// maxChunkItems and maxChunkBytes limit the size of a chunk. PutBatch splits its writes into
	// chunks, and each chunk uses one storage batch and one message per owner. maxChunkItems must
	// not exceed storage.MaxBatchPuts.
	maxChunkItems = 512
	maxChunkBytes = 1 << 20
	// maxBatchedValueBytes is the size above which a value gains nothing from a batch.
	maxBatchedValueBytes = 64 << 10
)

// PutBatchRequest is a write of many items in one bucket. Its settings are those of PutRequest.
type PutBatchRequest struct {
	Bucket uint64        // bucket ID
	Group  int           // the bucket's replication group
	W      int           // write consistency level
	Policy causal.Policy // the bucket's conflict policy
	Strict bool          // excludes fallbacks from the quorum
	Sync   bool          // requires an fsync before the write is acknowledged
	Writes []BatchWrite
}

// BatchStatus is the outcome of one write in PutBatch.
type BatchStatus uint8

const (
	// BatchNotAttempted means that the write had no effect.
	BatchNotAttempted BatchStatus = iota
	// BatchOutcomeUnknown means that the write may take effect, but is not known to have reached
	// its quorum.
	BatchOutcomeUnknown
	// BatchSucceeded means that the write reached its quorum.
	BatchSucceeded
)

// PutBatchResult is the result of one write in a batch.
type PutBatchResult struct {
	Status BatchStatus
	// PutResult is valid if Status is BatchSucceeded.
	PutResult
	// NoSiblingAcks counts the owners that confirmed that the new version has no siblings on
	// their replica. It is zero if any owner acknowledged the write without confirming that.
	NoSiblingAcks int
}

// PutBatch creates the versions of many writes in one storage batch, and sends each other owner one
// message with all the items that it owns. PutBatch returns one result per write, once every write
// has succeeded or cannot succeed in this batch.
//
// The caller must pass every write that did not succeed to DispatchPut, with the same request ID,
// and with MayHaveApplied set if its status is BatchOutcomeUnknown. As with Put, an owner that
// misses a write receives it through hinted handoff. Unlike Put, PutBatch sends no copy to a
// fallback if an owner fails after the write has succeeded.
func (c *Coordinator) PutBatch(ctx context.Context, req PutBatchRequest) []PutBatchResult {
	results := make([]PutBatchResult, len(req.Writes))
	placer := c.newBatchPlacer(BatchSettings{Bucket: req.Bucket, Group: req.Group, Policy: req.Policy, Sync: req.Sync})
	if placer == nil || c.beginRequest() != nil {
		return results
	}
	defer c.runningWork.Done()
	req.Strict = req.Strict || ring.IsPerDatacenter(req.W)
	var chunks []*putChunk
	for pending := placer.placeWrites(req.Writes); len(pending) > 0; {
		chunk := newPutChunk(c, placer, &req)
		pending = chunk.fill(pending)
		chunk.delivery = beginDelivery(&c.deliveries, placer.epoch)
		if chunk.start(ctx, results) {
			chunks = append(chunks, chunk)
		} else {
			chunk.delivery.Settle()
		}
	}
	timer := time.NewTimer(batchTimeout(ctx))
	defer timer.Stop()
	waitedTooLong := false
	for _, chunk := range chunks {
		waitedTooLong = chunk.awaitQuorums(ctx, timer.C, waitedTooLong)
		chunk.fillResults(results)
		c.spawn(chunk.finish)
	}
	return results
}

// placedWrite is a write that qualifies for batching, together with its position on the ring.
type placedWrite struct {
	token          ring.Token
	index          int // position in PutBatchRequest.Writes
	placementIndex int // index in batchPlacer.placements
}

// placeWrites returns the writes that qualify for batching, sorted by ring token and then by key.
// Large values do not qualify. With several datacenters the size limit is lower, because Put can
// send a large value to each remote datacenter only once (see planRelays).
func (p *batchPlacer) placeWrites(writes []BatchWrite) []placedWrite {
	maxValueBytes := maxBatchedValueBytes
	if isMultiDatacenter(p.epoch) {
		maxValueBytes = minRelayBytes
	}
	placed := make([]placedWrite, 0, len(writes))
	for i := range writes {
		token := ring.TokenOf(p.settings.Bucket, writes[i].Item.Partition)
		at := p.placementIndexFor(token)
		if len(writes[i].Write.Value) <= maxValueBytes && p.canBatch(p.placements[at]) {
			placed = append(placed, placedWrite{token: token, index: i, placementIndex: at})
		}
	}
	slices.SortFunc(placed, func(a, b placedWrite) int {
		if a.token != b.token {
			return cmp.Compare(a.token, b.token)
		}
		x, y := &writes[a.index].Item, &writes[b.index].Item
		return cmp.Or(bytes.Compare(x.Partition, y.Partition), bytes.Compare(x.Sort, y.Sort), a.index-b.index)
	})
	return placed
}

// putChunk tracks one chunk of a PutBatch: the writes that share one storage batch and one message
// per owner. Only one goroutine uses it at a time.
type putChunk struct {
	c      *Coordinator
	placer *batchPlacer // finds each item's owners
	req    *PutBatchRequest
	// tallies[i] counts the acknowledgments of the items with placement placer.placements[i], or is
	// nil if the chunk has no such item. Those items have the same owners and travel in the same
	// messages, so they can share one quorum.Put.
	tallies []*quorum.Put
	items   []chunkItem
	states  []BatchItemState // states[i] is the state of items[i] after the local write

	msgCtx      context.Context  // context of the messages to the owners; outlives the request
	messages    []*chunkMessage  // one message per owner
	answers     chan chunkAnswer // the owners' answers; buffered so that no sender blocks
	numInFlight int              // number of unanswered messages
	delivery    delivery.Write
}

// chunkItem tracks the owners' answers for one write of a putChunk.
type chunkItem struct {
	placedWrite
	failed          bool // an owner failed to store the write
	mayHaveSiblings bool // an owner stored the write without confirming that it is the only version
	noSiblingAcks   int  // number of owners that confirmed that the new version has no siblings
}

// chunkMessage is a chunk's write to one owner, which may be this node.
type chunkMessage struct {
	to          ring.NodeID
	itemIndexes []int          // indexes in putChunk.items
	outcomes    []WriteOutcome // parallel to itemIndexes; nil unless the owner answered successfully
}

// chunkAnswer is an owner's answer to a chunkMessage.
type chunkAnswer struct {
	message  *chunkMessage
	outcomes []WriteOutcome // nil if the message failed
}

func newPutChunk(c *Coordinator, placer *batchPlacer, req *PutBatchRequest) *putChunk {
	return &putChunk{c: c, placer: placer, req: req, tallies: make([]*quorum.Put, len(placer.placements))}
}

// fill adds a prefix of pending to the chunk and returns the rest. It drops the writes that Put
// would reject.
func (k *putChunk) fill(pending []placedWrite) []placedWrite {
	k.items = make([]chunkItem, 0, min(len(pending), maxChunkItems))
	for size := 0; len(pending) > 0 && len(k.items) < maxChunkItems && size < maxChunkBytes; pending = pending[1:] {
		w := pending[0]
		if k.tallies[w.placementIndex] == nil {
			k.tallies[w.placementIndex] = k.newTally(k.placer.placements[w.placementIndex])
		}
		write := &k.req.Writes[w.index]
		lacksSpace := !write.Write.Tombstone &&
			(k.placer.placements[w.placementIndex].lacksSpace(k.req.W, true) || k.c.quotaError(write.Item) != nil)
		if k.tallies[w.placementIndex] != nil && !lacksSpace {
			size += len(write.Item.Partition) + len(write.Item.Sort) + len(write.Write.Value)
			k.items = append(k.items, chunkItem{placedWrite: w})
		}
	}
	return pending
}

// newTally returns the state machine that counts acknowledgments for the writes with placement pl,
// or nil if they cannot reach their quorum. The quorum is strict, because a batch uses no
// fallbacks.
func (k *putChunk) newTally(pl *placement) *quorum.Put {
	if pl.dcQuorums == nil && pl.initDatacenterQuorums("put", k.req.W, k.c.self) != nil {
		return nil
	}
	tally := quorum.NewPut(pl.putPlan(k.req.W, true))
	if _, rejected := tally.ShouldReject(); rejected {
		return nil
	}
	return tally
}

// start creates the versions, marks their writes as attempted and sends the messages. It returns
// false if it sent nothing.
func (k *putChunk) start(ctx context.Context, results []PutBatchResult) bool {
	if len(k.items) == 0 {
		return false
	}
	writes := make([]BatchWrite, len(k.items))
	for i := range k.items {
		writes[i] = k.req.Writes[k.items[i].index]
	}
	created, err := k.c.batchReplicas.CreateVersions(ctx, k.placer.settings, writes)
	for i := range k.items {
		if err == nil && created.States[i].Written || err != nil && k.c.localReplica.IsDiskFailure(err) {
			results[k.items[i].index].Status = BatchOutcomeUnknown
		}
	}
	if err != nil {
		return false
	}
	k.states, k.msgCtx = created.States, k.c.messageContext(ctx)
	k.groupByOwner()
	k.answers, k.numInFlight = make(chan chunkAnswer, len(k.messages)), len(k.messages)
	for _, m := range k.messages {
		k.send(m, created)
	}
	return len(k.messages) > 0
}

// groupByOwner builds one message for each owner of a written item.
func (k *putChunk) groupByOwner() {
	for i := range k.items {
		if !k.states[i].Written {
			continue
		}
		pl := k.placer.placements[k.items[i].placementIndex]
		for _, owner := range pl.nodes[:pl.numOwners] {
			at := slices.IndexFunc(k.messages, func(m *chunkMessage) bool { return m.to == owner })
			if at < 0 {
				at, k.messages = len(k.messages), append(k.messages, &chunkMessage{to: owner})
			}
			k.messages[at].itemIndexes = append(k.messages[at].itemIndexes, i)
		}
	}
}

// send sends m to its owner and delivers the answer to k.answers. The local replica already has the
// writes, so its answer only reports when they are durable.
func (k *putChunk) send(m *chunkMessage, created CreatedBatch) {
	done := func(outcomes []WriteOutcome, err error) {
		if err != nil {
			outcomes = nil
		}
		k.answers <- chunkAnswer{m, outcomes}
	}
	if m.to == k.c.self {
		created.NotifyWhenDurable(done)
		return
	}
	states := make([]*BatchItemState, len(m.itemIndexes))
	for i, item := range m.itemIndexes {
		states[i] = &k.states[item]
	}
	k.c.batchReplicas.WriteBatch(k.msgCtx, m.to, k.placer.settings, states, done)
}

// recordOwnerAnswer applies an owner's answer. If any owner fails to store an item, the item is
// marked as failed, even if the other owners would form a quorum. The caller of PutBatch then
// retries the item with Put, which can use a fallback.
func (k *putChunk) recordOwnerAnswer(a chunkAnswer) {
	m := a.message
	m.outcomes = a.outcomes
	k.numInFlight--
	for i, index := range m.itemIndexes {
		item := &k.items[index]
		switch {
		case m.outcomes == nil || m.outcomes[i] == WriteFailed:
			item.failed = true
		case m.outcomes[i] == WriteStoredNoSiblings:
			item.noSiblingAcks++
		default:
			item.mayHaveSiblings = true
		}
	}
	// Count the answer as an acknowledgment even if it reports failures. That is safe because the
	// affected items were marked as failed above, and a failed item never succeeds, whatever the
	// count.
	for i, tally := range k.tallies {
		if tally != nil {
			tally.Ack(slices.Index(k.placer.placements[i].nodes, m.to))
		}
	}
}

// needsAcks reports whether any item still needs acknowledgments. If skipSloppy is set, needsAcks
// ignores items that allow a sloppy quorum and have a fallback. Put can retry those items without
// waiting for an unresponsive owner.
func (k *putChunk) needsAcks(skipSloppy bool) bool {
	for i := range k.items {
		item := &k.items[i]
		pl := k.placer.placements[item.placementIndex]
		if !k.states[i].Written || item.failed || skipSloppy && !k.req.Strict && len(pl.nodes) > pl.numOwners {
			continue
		}
		if k.tallies[item.placementIndex].Verdict() == quorum.PutPending {
			return true
		}
	}
	return false
}

// awaitQuorums records answers until no item is waiting or the request ends. All chunks of a batch
// share the timeout channel, which fires only once. The timedOut argument reports whether it fired
// before this call, and the result reports whether it has fired by now.
func (k *putChunk) awaitQuorums(ctx context.Context, timeout <-chan time.Time, timedOut bool) bool {
	for len(k.answers) > 0 || k.needsAcks(timedOut) {
		select {
		case a := <-k.answers:
			k.recordOwnerAnswer(a)
		case <-timeout:
			timedOut = true
			k.reportSlowOwners()
		case <-ctx.Done():
			return timedOut
		case <-k.c.closeCtx.Done():
			return timedOut
		}
	}
	return timedOut
}

// reportSlowOwners notifies the failure detector of each owner that has not acknowledged its
// message.
func (k *putChunk) reportSlowOwners() {
	for _, m := range k.messages {
		if m.outcomes == nil && m.to != k.c.self {
			k.c.peers.ReportSlow(m.to)
		}
	}
}

// fillResults fills in the results of the writes that have reached their quorum.
func (k *putChunk) fillResults(results []PutBatchResult) {
	// Writes that go to the same replicas share one quorum tally. counts has an entry for each
	// tally, which stays nil if those writes did not reach their quorum.
	counts := make([]*quorum.Count, len(k.tallies))
	for i, tally := range k.tallies {
		if tally != nil && tally.Verdict() == quorum.PutSucceeded {
			counts[i] = new(k.placer.placements[i].quorumCountToReport(tally.WorstSetProgress(), tally.ProgressForSet))
		}
	}
	for i := range k.items {
		item, state := &k.items[i], &k.states[i]
		if !state.Written || item.failed || counts[item.placementIndex] == nil {
			continue
		}
		r := &results[item.index]
		r.Status, r.Version, r.State, r.Count = BatchSucceeded, state.Version, state.State, *counts[item.placementIndex]
		if !item.mayHaveSiblings {
			r.NoSiblingAcks = item.noSiblingAcks
		}
	}
}

// finish waits for the remaining answers, and stores a hint for each write that an owner missed.
func (k *putChunk) finish() {
	defer k.delivery.Settle()
	deadline, _ := k.msgCtx.Deadline()
	timer := time.NewTimer(time.Until(deadline)) // the local disk may stall
	defer timer.Stop()
	for waiting := true; waiting && k.numInFlight > 0; {
		select {
		case a := <-k.answers:
			k.recordOwnerAnswer(a)
		case <-timer.C:
			waiting = false
		case <-k.c.closeCtx.Done():
			waiting = false
		}
	}
	for _, m := range k.messages {
		if m.to == k.c.self {
			continue // the local replica has the writes, even if they are not yet durable
		}
		var missed []causal.ItemKey
		for i, item := range m.itemIndexes {
			if m.outcomes == nil || m.outcomes[i] == WriteFailed {
				missed = append(missed, k.states[item].Item)
			}
		}
		// Store the hints concurrently, so that they can share fsyncs.
		workers.ParallelFor(len(missed), func(i int) { k.c.storeHint(missed[i], m.to, k.placer.settings.Epoch) })
	}
}
