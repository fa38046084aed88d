package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/history"
)

const (
	// blockedTime is long enough for self-healing to act, so that a failure to do so is deliberate.
	blockedTime = 28 * time.Second
	// healingTimeout limits how long a cluster that can heal may take.
	healingTimeout = 3 * time.Minute
	// maxRemedies limits the remedies for one incident. Each can reveal the next obstacle.
	maxRemedies = 6
	// reproposalTime is how long an acceptor may take to complete an abandoned proposal.
	reproposalTime = 15 * time.Second

	weakBucket = "weak"
	// In a plan with nearly full disks, bulkBucket holds most of the data.
	bulkBucket                 = "bulk"
	numBulkItems, bulkItemSize = 48, 64 << 10
	nearlyFullDiskBytes        = 32 << 20
)

// healingRun drives and checks a run with self-healing.
type healingRun struct {
	*run
	truth *healingTruth
	// incident is nil between incidents.
	incident atomic.Pointer[runningIncident]
	// firstEpoch is the epoch after the setup, in which creating a bucket may change the ring. It is nil before.
	firstEpoch atomic.Pointer[ring.Epoch]
	// stopObserving ends the goroutine that startObserving has started, if any.
	stopObserving func()

	mu         sync.Mutex
	epoch      *ring.Epoch // see newestEpoch
	violations []history.Violation
	stats      HealingStats
}

// newHealingRun prepares a cluster whose nodes have not started.
func newHealingRun(r *run) *healingRun {
	h := &healingRun{run: r, truth: newHealingTruth(r.plan), stats: HealingStats{}, stopObserving: func() {}}
	var seeds []string
	for _, m := range r.c.members {
		seeds = append(seeds, m.cfg.GossipAddr)
	}
	for i, m := range r.c.members {
		m.cfg.Join = seeds            // any node may be lost
		m.cfg.PeerCompression = false // see failRequest
		if _, ok := r.plan.Healing.Headroom[i]; ok {
			m.disk.space.Resize(nearlyFullDiskBytes)
		}
	}
	r.c.tap, r.c.onDeparted = h.tap, h.renew
	return h
}

func (h *healingRun) violated(checker, format string, args ...any) {
	v := history.Violation{Checker: checker, Op: -1, Message: fmt.Sprintf(format, args...)}
	h.trace.add(clientHost, "VIOLATION %v", v)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.violations = append(h.violations, v)
}

func (h *healingRun) hasFailed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.violations) > 0
}

// count records that an event occurred in this run.
func (h *healingRun) count(event string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stats[event] = 1
}

// HealingStats counts the runs in which each event occurred.
type HealingStats map[string]int

func (s HealingStats) String() string {
	var lines []string
	for _, event := range slices.Sorted(maps.Keys(s)) {
		lines = append(lines, fmt.Sprintf("%5d %s", s[event], event))
	}
	return strings.Join(lines, "\n")
}

// setUp configures the buckets, starts the spares, fills the disks and turns self-healing on.
func (h *healingRun) setUp() error {
	const formerWPeriod = 65 * time.Second // for this long, a former W would prevent removals
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout+formerWPeriod)
	defer cancel()
	settings, admin := h.plan.Healing, h.c.admin(0)
	var errs []error
	if settings.W > 2 {
		for _, b := range h.plan.Buckets {
			_, err := admin.AlterBucket(ctx, &pb.AlterBucketRequest{Name: b.Name, W: replicaCountLevel(settings.W)})
			errs = append(errs, err)
		}
		time.Sleep(formerWPeriod)
	}
	if settings.WeakLevel != "" {
		b := &pb.Bucket{Name: weakBucket, N: 3, R: replicaCountLevel(1), W: replicaCountLevel(3)}
		if settings.WeakLevel == "W" {
			b.R, b.W = b.W, b.R
		}
		_, err := admin.CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: b})
		errs = append(errs, err)
	}
	for i := h.plan.Nodes; i < h.plan.maxNodes(); i++ {
		h.c.members[i].inactive = false
		errs = append(errs, h.c.start(i))
	}
	if settings.Headroom != nil || slices.ContainsFunc(settings.Incidents, func(i Incident) bool { return i.Kind == Corrupted }) {
		errs = append(errs, h.fillDisks(ctx))
	}
	_, err := admin.SetSelfHealing(ctx, &pb.SetSelfHealingRequest{
		On: proto.Bool(true), DelayMs: proto.Int64(healingDelay.Milliseconds()), MaxPerDay: proto.Uint32(uint32(settings.MaxPerDay)),
	})
	if settings.EphemeralDisks && err == nil { // the other plans rely on the default
		_, err = admin.SetSelfHealing(ctx, &pb.SetSelfHealingRequest{Disks: pb.DiskKind_DISK_KIND_EPHEMERAL})
	}
	list, listErr := admin.ListBuckets(ctx, &pb.ListBucketsRequest{})
	h.truth.buckets = list.GetBuckets()
	return errors.Join(append(errs, err, listErr)...)
}

// fillDisks writes the large items, and lets another program take all but the planned headroom.
func (h *healingRun) fillDisks(ctx context.Context) error {
	created, err := h.c.admin(0).CreateBucket(ctx, &pb.CreateBucketRequest{
		Bucket: &pb.Bucket{Name: bulkBucket, N: 3, W: replicaCountLevel(h.plan.Healing.W)},
	})
	if err != nil {
		return err
	}
	time.Sleep(2 * time.Second) // wait for gossip
	random, value := newSeededReader(h.plan.rng("bulk")), make([]byte, bulkItemSize)
	for i := range numBulkItems {
		_, _ = random.Read(value) // never fails
		key := fmt.Append(nil, i)
		_, err := h.c.kv(0).Put(ctx, &pb.PutRequest{
			Bucket: bulkBucket, Key: &pb.ItemKey{PartitionKey: key}, Value: value,
			Options: &pb.WriteOptions{W: replicaCountLevel(3)},
		})
		if err != nil {
			return err
		}
		h.truth.bulkID, h.truth.bulkValues = created.GetBucket().GetId(), append(h.truth.bulkValues, slices.Clone(value))
		h.truth.bulkTokens = append(h.truth.bulkTokens, ring.TokenOf(created.GetBucket().GetId(), key))
	}
	time.Sleep(2 * time.Second) // wait for flushes
	for i, headroom := range h.plan.Healing.Headroom {
		h.c.members[i].disk.space.LeaveFree(streamingFloor(h.c.runningNode(i)) + headroom)
	}
	return nil
}

// renew does what "starling server" and a service manager do after a node has departed or is damaged. It reports
// whether the node starts again.
func (h *healingRun) renew(i int, n *node.Node) (restart bool) {
	wiped, err := n.Renew()
	h.trace.add(hostID(i), "has departed; wiped: %t, error: %v", wiped, err)
	h.truth.update(func(t *healingTruth) { t.renewed[i] = wiped })
	if errors.Is(n.Err(), node.ErrDamaged) {
		h.count("a damaged node stayed down")
		h.in.destroy(i)
	}
	if errors.Is(n.Err(), node.ErrRebuild) {
		h.count("a damaged node started over")
		h.checkStartOver(n.ID())
	} else if wiped {
		h.count("a removed node wiped itself")
		h.checkWipe(i)
		if h.truth.isDecommissioned(n.ID()) {
			h.violated(healingChecker, "%s wiped itself although an operator removed it", nodeName(i))
		}
	}
	return wiped || err != nil
}

// runIncidents runs the plan's incidents, until one of them ends in a violation.
func (h *healingRun) runIncidents(ctx context.Context) {
	h.trace.add(clientHost, "zones %v, %d spares, %+v", h.plan.Zones, h.plan.SpareNodes, *h.plan.Healing)
	for i, incident := range h.plan.Healing.Incidents {
		rng := h.plan.rng("incident", i)
		if sleep(ctx, between(rng, 2*time.Second, 6*time.Second)) != nil || h.hasFailed() {
			return
		}
		h.runIncident(ctx, incident, rng)
	}
}

// awaitHealed waits until the cluster has recovered. After blockedTime, it follows the remedy of a blocked state.
func (h *healingRun) awaitHealed(ctx context.Context) {
	since, unhealedAt, remedies := time.Now(), time.Now(), 0
	defer h.c.stepFaults.CompareAndSwap(nil, h.c.stepFaults.Load())
	for !h.hasFailed() {
		why := h.unhealedReason(ctx)
		switch {
		case why != "":
			unhealedAt = time.Now()
		case time.Since(unhealedAt) < reproposalTime && h.truth.wasProposed(h.newestEpoch().Number+1):
			why = "a proposal is undecided"
		default:
			return
		}
		if time.Since(since) > blockedTime {
			// A restart resets a node's timers, so crashing coordinators can keep a bare majority from acting.
			h.c.stepFaults.Store(nil)
			if remedies < maxRemedies && h.followRemedy(ctx) {
				since, remedies = time.Now(), remedies+1
			}
		}
		if time.Since(since) > healingTimeout || sleep(ctx, 2*time.Second) != nil {
			h.violated(livenessChecker, "the cluster has not healed after %v: %s; %s", time.Since(since), why, h.describeStatus())
		}
	}
}

// unhealedReason returns "" if all members are running and hold their data, and all removed nodes that
// have returned are members again.
func (h *healingRun) unhealedReason(ctx context.Context) string {
	view, err := h.describeRing(ctx)
	if err != nil {
		return err.Error()
	}
	if h.isMember(h.truth.sickNode()) {
		return "the sick node is still a member"
	}
	if lost := h.in.lostMembers(view); len(lost) > 0 {
		return fmt.Sprintf("the cluster still waits for the lost %s (rebalancing: %t)", lost[0].GetName(), view.GetMoving())
	}
	if why := h.operator.stabilizeStep(ctx, view, 0); why != "" { // takes no action without lost members
		return why
	}
	members := memberIndexes(view)
	for i, m := range h.c.members {
		m.mu.Lock()
		returned, id := !m.inactive || m.hasLeft, m.id
		m.mu.Unlock()
		if returned && !slices.Contains(members, i) && h.truth.wasMember(i) && !h.truth.isDecommissioned(id) {
			return fmt.Sprintf("%s has returned but is not a member", nodeName(i))
		}
	}
	if err := cmp.Or(h.c.awaitReady(0, members), h.hintsAreDelivered(ctx)); err != nil {
		return err.Error()
	}
	return ""
}

// describeRing describes the newest epoch.
func (h *healingRun) describeRing(ctx context.Context) (*pb.DescribeRingResponse, error) {
	var view *pb.DescribeRingResponse
	err := h.callMember(ctx, func(ctx context.Context, admin pb.ClusterClient) (err error) {
		view, err = admin.DescribeRing(ctx, &pb.DescribeRingRequest{})
		if newest := h.newestEpoch().Number; err == nil && view.GetEpoch() < newest {
			return fmt.Errorf("a member is at epoch %d instead of %d", view.GetEpoch(), newest)
		}
		return err
	})
	return view, err
}

// callMember calls the reachable members in turn until one call succeeds.
func (h *healingRun) callMember(ctx context.Context, call func(context.Context, pb.ClusterClient) error) error {
	err := errors.New("no member is reachable")
	e := h.newestEpoch()
	for i, n := range h.in.reachableNodes(e) {
		if _, isMember := e.Base.Member(n.ID()); !isMember {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		err = call(ctx, h.c.admin(i))
		cancel()
		if err == nil {
			break
		}
	}
	return err
}

func (h *healingRun) clusterStatus(ctx context.Context) (status *pb.StatusResponse, err error) {
	err = h.callMember(ctx, func(ctx context.Context, admin pb.ClusterClient) (err error) {
		status, err = admin.Status(ctx, &pb.StatusRequest{})
		return err
	})
	return status, err
}

func (h *healingRun) describeStatus() string {
	status, err := h.clusterStatus(context.Background())
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("self-healing reports %v", status.GetSelfHealing())
}

// findSpare returns the first reachable node of a zone that is not a member, or -1.
func (h *healingRun) findSpare(e *ring.Epoch, zone string) int {
	reachable := h.in.reachableNodes(e)
	for _, i := range slices.Sorted(maps.Keys(reachable)) {
		if _, isMember := e.Base.Member(reachable[i].ID()); !isMember && h.plan.Zones[i] == zone {
			return i
		}
	}
	return -1
}

// isRemovable reports whether the member's zone remains without it, as do enough nodes for every bucket.
func (h *healingRun) isRemovable(e *ring.Epoch, m ring.Member) bool {
	datacenter := ring.Datacenter(m.Zone)
	for _, b := range h.plan.Buckets {
		if len(e.Base.Members()) <= b.N || e.Base.NodesIn(datacenter) <= int(b.Datacenters[datacenter]) {
			return false
		}
	}
	return slices.ContainsFunc(e.Base.Members(), func(o ring.Member) bool { return o.ID != m.ID && o.Zone == m.Zone })
}

// finish checks the end state after the workload, and reports whether the run can continue.
func (h *healingRun) finish() bool {
	ctx, cancel := context.WithCancel(context.Background())
	var supervisor sync.WaitGroup
	supervisor.Go(func() { h.in.superviseLoop(ctx) })
	h.awaitHealed(ctx)
	if !h.hasFailed() {
		// The cluster may yet replace a member that the workload kept crashing, but the checks need a fixed ring.
		if err := h.await("the end of flapping", healingTimeout, h.noMemberFlaps); err != nil {
			h.violated(livenessChecker, "%v", err)
		}
	}
	h.awaitHealed(ctx)
	if !h.hasFailed() {
		h.checkRingHistory(ctx)
	}
	cancel()
	supervisor.Wait()
	// The cluster has healed between any two losses, so the checkers must excuse no more than for one.
	if n := h.in.disksLost; n > 1 {
		h.count("lost a second disk")
		h.in.disksLost, h.in.diskLossTimes = 1, h.in.diskLossTimes[n-1:]
	}
	return !h.hasFailed()
}

// noMemberFlaps returns an error while a member's series of crashes has not expired.
func (h *healingRun) noMemberFlaps(ctx context.Context) error {
	status, err := h.clusterStatus(ctx)
	for _, n := range status.GetNodes() {
		if n.GetMember() && n.GetFlapping() && !n.GetStorageFailed() {
			return fmt.Errorf("%s is flapping", n.GetName())
		}
	}
	return err
}

// checkGCAdvances checks that the tombstone GC threshold of every replica passes the end of the workload.
func (h *healingRun) checkGCAdvances() {
	h.coverage.Judge(livenessChecker, 1)
	err := h.await("the GC thresholds to advance", healingTimeout, func(context.Context) error {
		e := h.newestEpoch()
		for _, b := range h.truth.buckets {
			group := replicationGroup(e, b)
			for p := range e.Partitions() {
				first, _ := e.PartitionRange(p)
				for _, id := range e.Owners(p, group) {
					i := h.truth.hostOf(id)
					n := h.c.runningNode(i)
					if n == nil || n.Store().WatermarksFor(group, uint64(first)).GCThreshold.Millis() < h.workloadEnd.UnixMilli() {
						return fmt.Errorf("%s is behind in partition %d of bucket %s", nodeName(i), p, b.GetName())
					}
				}
			}
		}
		return nil
	})
	if err != nil {
		h.violated(livenessChecker, "%v", err)
	}
}

// newestEpoch returns the newest epoch that any node is known to have installed.
func (h *healingRun) newestEpoch() *ring.Epoch {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.c.members {
		if n := h.c.runningNode(i); n != nil && n.Epoch() != nil && (h.epoch == nil || n.Epoch().Number > h.epoch.Number) {
			h.epoch = n.Epoch()
		}
	}
	return h.epoch
}
