package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// ErrStalenessUnproven means that a read could not prove its bound on staleness.
var ErrStalenessUnproven = errors.New("no replica can prove the bound on staleness, and the read of all nodes failed")

// maxAllNodeReads limits Coordinator.allNodeReads. All replicas lose their proofs at once, which would
// otherwise multiply the load by the size of the cluster.
const maxAllNodeReads = 4096

// DataHolders lists the nodes that may hold acknowledged writes.
type DataHolders interface {
	// Current returns the ring epoch, with its members and the former members that have yet to hand off.
	Current() (*ring.Epoch, []ring.NodeID)
	Name(ring.NodeID) string
}

// GetBounded returns a state that reflects every write that was acknowledged more than maxStalenessMs
// before the call, at any consistency level. It reads one replica that can prove this, or else all nodes.
// It overrides req.R and req.Strict. The bound must be positive, and the policy must not be causal.Linear.
func (c *Coordinator) GetBounded(
	ctx context.Context, req GetRequest, maxStalenessMs uint64, holders DataHolders,
) (GetResult, error) {
	start := time.Now()
	req.R, req.Strict, req.maxStalenessMs = 1, true, maxStalenessMs
	var first GetResult
	if !c.cluster.Epoch().Joint() { // no replica has a proof during a rebalance
		var err error
		if first, err = c.Get(ctx, req); !errors.Is(err, ErrQuorum) || ctx.Err() != nil {
			return first, err
		}
	}
	result, err := runWithReplanSync(ctx, c, func() (GetResult, error) { return c.readAllNodes(ctx, req, holders, start) })
	if first.Trace != nil && result.Trace != nil {
		result.Trace.Messages = append(first.Trace.Messages, result.Trace.Messages...)
	}
	return result, err
}

// keepNearOwners limits a read to the owners in this datacenter and the nearest other one. They are asked
// one by one, and more distant owners would use up the time for the read of all nodes.
func (c *Coordinator) keepNearOwners(pl *placement) {
	distance := c.datacenterDistanceFunc(pl.epoch)
	hasRemote := false
	for _, id := range c.sortByLatency(pl, pl.owners()) {
		i := slices.Index(pl.nodes, id)
		if distance(id) == 0 || pl.health[i] == Down {
			continue
		}
		if hasRemote {
			pl.health[i] = Down
		}
		hasRemote = true
	}
}

// readAllNodes returns a state that reflects every acknowledged write. No quorum of owners would do: a
// write may be on one owner only, on a fallback, or on a node that was either before a rebalance.
func (c *Coordinator) readAllNodes(
	ctx context.Context, req GetRequest, holders DataHolders, start time.Time,
) (GetResult, error) {
	epoch, nodes := holders.Current()
	for _, id := range nodes {
		if id != c.self && c.cluster.Health(id) == Down {
			return GetResult{}, fmt.Errorf("%w: node %s is down", ErrStalenessUnproven, holders.Name(id))
		}
	}
	n := len(nodes)
	defer c.allNodeReads.Add(-int64(n))
	if c.allNodeReads.Add(int64(n)) > maxAllNodeReads {
		return GetResult{}, fmt.Errorf("%w: too many such reads are running", ErrStalenessUnproven)
	}
	pl := newPlacement(epoch, req.Item.Bucket, ring.TokenOf(req.Item.Bucket, req.Item.Partition), req.Group)
	r := allNodesRead{c: c, req: req, pl: pl, holders: holders, start: start}
	if err := r.run(ctx, nodes); err != nil {
		return GetResult{}, err
	}
	return GetResult{
		State: r.merged, AsOf: c.clock.Peek(),
		Count: quorum.Count{Required: n, Received: n, Live: n, Fallbacks: n - pl.numOwners},
		Trace: &Trace{
			Duration: time.Since(start), Token: pl.token, Partition: pl.partition, Epoch: epoch.Number,
			N: pl.n, Required: n, Received: n, Messages: r.messages,
		},
	}, nil
}

// allNodesRead is the state of one call of readAllNodes.
type allNodesRead struct {
	c       *Coordinator
	req     GetRequest
	pl      *placement
	holders DataHolders
	start   time.Time

	merged   causal.State
	unowned  causal.State // the merged copies of the nodes that are not owners
	messages []TraceMessage
}

func (r *allNodesRead) isOwner(id ring.NodeID) bool { return slices.Contains(r.pl.owners(), id) }

func (r *allNodesRead) run(ctx context.Context, nodes []ring.NodeID) error {
	// The nearest owner probably has the result, in which case no value crosses datacenters.
	nearest := r.c.sortByLatency(r.pl, r.pl.owners())[0]
	others := slices.DeleteFunc(slices.Clone(nodes), r.isOwner)
	if _, err := r.ask(ctx, append(others, nearest), actionRead); err != nil {
		return err
	}
	// A former owner's watermarks can outlast its copy. Its GC threshold would then hide a live version on an
	// owner without a low watermark, and its low watermark would shield a version that the owners have purged.
	r.merged = causal.MergeKeepingTouches(r.req.Policy, r.merged, r.unowned.WithoutWatermarks())
	// Other nodes delete their copy once an owner has it. All owners, the nearest included, must therefore
	// be asked afterward, or the read could miss a write that moves in between.
	digests, err := r.ask(ctx, r.pl.owners(), actionDigest)
	if err != nil {
		return err
	}
	known := r.merged.Digest()
	for i := range r.messages {
		if m := &r.messages[i]; m.Action == actionNames[actionDigest] && digests[m.Node] == known {
			m.Versions = versionDots(r.merged)
		}
	}
	differing := slices.DeleteFunc(slices.Clone(r.pl.owners()), func(id ring.NodeID) bool { return digests[id] == known })
	_, err = r.ask(ctx, differing, actionRead)
	return err
}

// ask reads the nodes at once and returns their digests. For actionRead, it also merges their states.
func (r *allNodesRead) ask(
	ctx context.Context, nodes []ring.NodeID, action traceAction,
) (map[ring.NodeID]causal.Digest, error) {
	read := ReadRequest{
		Item: r.req.Item, Group: r.pl.group, DigestOnly: action == actionDigest, Epoch: r.pl.epoch.Number,
		ExactEpoch: true, // a newer ring may have further nodes
	}
	answers := make(chan event, len(nodes))
	for _, id := range nodes {
		index := len(r.messages)
		r.messages = append(r.messages, TraceMessage{
			Node: id, Fallback: !r.isOwner(id), Action: actionNames[action], SentAfter: time.Since(r.start),
		})
		r.c.replicas.Read(r.c.messageContext(ctx), id, read, func(reply ReadReply, err error) {
			answers <- event{traceIndex: index, reply: reply, err: err}
		})
	}
	digests := make(map[ring.NodeID]causal.Digest, len(nodes))
	for range nodes {
		select {
		case a := <-answers:
			m := &r.messages[a.traceIndex]
			if a.err != nil {
				return nil, r.failure(m.Node, a.err)
			}
			m.AnsweredAfter, m.Versions = max(time.Since(r.start), 1), versionDots(a.reply.State)
			digests[m.Node] = a.reply.Digest
			if m.Fallback {
				r.unowned = causal.MergeKeepingTouches(r.req.Policy, r.unowned, a.reply.State)
			} else if !read.DigestOnly {
				r.merged = causal.MergeKeepingTouches(r.req.Policy, r.merged, a.reply.State)
			}
		case <-ctx.Done():
			silent := slices.IndexFunc(r.messages, func(m TraceMessage) bool { return m.AnsweredAfter == 0 })
			return nil, r.failure(r.messages[silent].Node, errors.New("no answer in time"))
		case <-r.c.closeCtx.Done():
			return nil, ErrClosed
		}
	}
	return digests, nil
}

// failure returns the error of the whole read for that of one node.
func (r *allNodesRead) failure(id ring.NodeID, err error) error {
	if abort, ok := errors.AsType[*AbortRequestError](err); ok {
		return abort.Err
	}
	if newestStaleEpochError(err) != nil {
		return err
	}
	return fmt.Errorf("%w: node %s: %v", ErrStalenessUnproven, r.holders.Name(id), err)
}
