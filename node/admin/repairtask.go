package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// maxConcurrentPairs is the number of node pairs that are repaired concurrently.
	maxConcurrentPairs = 4
	// partitionsPerBatch is the number of partitions that a pair of nodes repairs between progress
	// updates. After the task is canceled, the pair may still finish its current batch.
	partitionsPerBatch = 16
	// maxPartitionListBytes limits the displayed length of the partition list.
	maxPartitionListBytes = 1000
)

// repairTask runs anti-entropy between all pairs of members on the partitions that they share.
type repairTask struct {
	handler *taskHandler
	// bucketFilter, partitionFilter (sorted) and nodeFilter restrict the repair to one bucket, to
	// those partitions, and to the pairs that include that node. A zero value means no restriction.
	bucketFilter    uint64
	partitionFilter []int
	nodeFilter      ring.NodeID
	progress        *task.Progress
}

// StartRepair starts a repair task on this node.
func (s *taskHandler) StartRepair(ctx context.Context, req *pb.StartRepairRequest) (*pb.StartRepairResponse, error) {
	r := &repairTask{handler: s}
	arguments, err := r.parseRequest(ctx, req)
	if err != nil {
		return nil, err
	}
	started, err := s.tasks.Start("repair", arguments, func(ctx context.Context, p *task.Progress) error {
		r.progress = p
		err := r.run(ctx)
		s.log.Info("repair finished", "error", err)
		return err
	})
	if err != nil {
		return nil, taskRPCError(err)
	}
	s.log.Info("repair started", "task", started.ID)
	return &pb.StartRepairResponse{Task: s.taskProto(started)}, nil
}

// parseRequest validates req, sets the filters, and returns them as task arguments for display.
func (r *repairTask) parseRequest(
	ctx context.Context, req *pb.StartRepairRequest,
) (arguments []task.Argument, err error) {
	if name := req.GetBucket(); name != "" {
		b, err := r.handler.buckets.Bucket(ctx, name)
		if err != nil {
			return nil, err
		}
		r.bucketFilter = b.ID
		arguments = append(arguments, task.Argument{Name: "bucket", Value: name})
	}
	if numPartitions := r.handler.view.Epoch().Partitions(); len(req.GetPartitions()) > 0 {
		if len(req.GetPartitions()) > numPartitions {
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"the request lists %d partitions, but the ring has only %d", len(req.GetPartitions()), numPartitions)
		}
		r.partitionFilter = slices.Compact(slices.Sorted(slices.Values(antientropy.ToInts(req.GetPartitions()))))
		if last := r.partitionFilter[len(r.partitionFilter)-1]; last >= numPartitions {
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"invalid partition %d: must be 0 to %d", last, numPartitions-1)
		}
		texts := make([]string, len(r.partitionFilter))
		for i, p := range r.partitionFilter {
			texts[i] = strconv.Itoa(p)
		}
		arguments = append(arguments, task.Argument{
			Name: "partitions", Value: rpcerr.Truncate(strings.Join(texts, ","), maxPartitionListBytes),
		})
	}
	if len(req.GetNodeId()) > 0 {
		if r.nodeFilter, err = r.handler.repairSessions.ParseMemberID(req.GetNodeId()); err != nil {
			return nil, err
		}
		arguments = append(arguments, task.Argument{Name: "node", Value: r.handler.view.Name(r.nodeFilter)})
	}
	return arguments, nil
}

// run repairs all pairs with bounded concurrency. A failed pair is reported and does not stop the
// others.
func (r *repairTask) run(ctx context.Context) error {
	members := make([]ring.NodeID, 0)
	for _, m := range r.handler.metadataManager.Snapshot().Members() {
		members = append(members, m.ID)
	}
	rounds := roundRobinPairs(members, r.nodeFilter)
	pairs := slices.Concat(rounds...)
	ranges := 0
	for _, pair := range pairs {
		_, count := r.sharedPartitions(pair)
		ranges += count
	}
	r.progress.SetTotal("pairs", int64(len(pairs)))
	r.progress.SetTotal("ranges", int64(ranges))
	var failed atomic.Int64
	for _, round := range rounds {
		var g errgroup.Group
		g.SetLimit(maxConcurrentPairs)
		for _, pair := range round {
			g.Go(func() error {
				if ctx.Err() == nil && r.repairPair(ctx, pair) != nil {
					failed.Add(1)
				}
				return nil // continue with the other pairs
			})
		}
		_ = g.Wait()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if n := failed.Load(); n > 0 {
		return fmt.Errorf("repair failed for %d of %d node pairs; "+
			"check the error reported for each failed pair, then run the repair again", n, len(pairs))
	}
	return nil
}

// sharedPartitions returns the partitions that a pair must repair. count is the total for progress
// reporting, in which a partition counts once per replication group.
func (r *repairTask) sharedPartitions(pair nodePair) (partitions []int, count int) {
	plan := r.handler.repairSessions.SharedPlan(pair[0], pair[1], (*ring.Epoch).Shares)
	for _, share := range plan.ForBucket(r.bucketFilter).Groups {
		for _, p := range share.Partitions {
			if _, wanted := slices.BinarySearch(r.partitionFilter, p); r.partitionFilter == nil || wanted {
				partitions = append(partitions, p)
				count++
			}
		}
	}
	slices.Sort(partitions)
	return slices.Compact(partitions), count
}

// repairPair repairs the shared partitions of a pair in batches and records the result.
func (r *repairTask) repairPair(ctx context.Context, pair nodePair) error {
	counters, differed, refused := repairCounters(nil), uint64(0), uint64(0)
	partitions, _ := r.sharedPartitions(pair)
	err := r.checkReachable(pair)
	for batch := range slices.Chunk(partitions, partitionsPerBatch) {
		if err != nil {
			break
		}
		var resp *pb.CompareResponse
		if resp, err = r.repairBatch(ctx, pair, batch); err != nil {
			break
		}
		done := repairCounters(resp)
		for i := range done {
			counters[i].Done += done[i].Done
		}
		differed += resp.GetPartitionsDiffered()
		refused += resp.GetRefused()
		r.progress.Add(done...)
	}
	if err == nil && refused > 0 {
		err = fmt.Errorf("the replicas still differ (rejected items: %d); check the nodes' logs and free disk space", refused)
	}
	part := task.PartResult{
		Nodes:    []string{r.handler.view.Name(pair[0]), r.handler.view.Name(pair[1])},
		Counters: append(counters, task.Counter{Name: "differed", Done: int64(differed)}),
	}
	switch {
	case ctx.Err() != nil:
		part.Error = "the task was canceled"
	case err != nil:
		part.Error = err.Error()
	}
	r.progress.Add(task.Counter{Name: "pairs", Done: 1})
	r.progress.AddPart(part)
	return err
}

// repairBatch asks the first node of pair to run anti-entropy on partitions with the second.
func (r *repairTask) repairBatch(ctx context.Context, pair nodePair, partitions []int) (*pb.CompareResponse, error) {
	return r.handler.repairSessions.CompareOnNode(ctx, pair[0], &pb.CompareRequest{
		NodeId: pair[0][:], WithId: pair[1][:], Partitions: antientropy.ToUint32s(partitions), BucketId: r.bucketFilter,
	})
}

// checkReachable fails fast if a node of the pair is known to be dead or to have left.
func (r *repairTask) checkReachable(pair nodePair) error {
	for _, id := range pair {
		if id == r.handler.self {
			continue
		}
		switch r.handler.detector.State(id) {
		case membership.Dead:
			return rpcerr.NotReady("node %s is dead", r.handler.view.Name(id))
		case membership.Left:
			return rpcerr.NotReady("node %s has stopped", r.handler.view.Name(id))
		}
	}
	return nil
}

// repairCounters converts the result of an anti-entropy session to task counters.
func repairCounters(c *pb.CompareResponse) []task.Counter {
	return []task.Counter{
		{Name: "ranges", Done: int64(c.GetPartitions())}, {Name: "items", Done: int64(c.GetItems())},
		{Name: "mended", Done: int64(c.GetFetched() + c.GetPushed())}, {Name: "refused", Done: int64(c.GetRefused())},
		{Name: "bytes", Done: int64(c.GetBytes())},
	}
}
