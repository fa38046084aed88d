package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// euBucket has no replica outside the region eu.
const euBucket = "eu-only"

// runOutage kills a node outside eu for good. Just before, that node and a partner acknowledge writes behind a
// network partition, as owners or as fallbacks.
func (s *stalenessChecker) runOutage(rng *rand.Rand) {
	s.createEUBucket()
	dead := pick(rng, 1, 3)
	survivors := nodesExcept(len(s.regions), []int{dead})
	partner := pick(rng, s.writePartners(dead)...)
	others := nodesExcept(len(s.regions), []int{dead, partner})
	isolatePair := func(cut bool) {
		for _, other := range others {
			s.setPartitioned(hostID(dead), hostID(other), cut)
			s.setPartitioned(hostID(partner), hostID(other), cut)
		}
		time.Sleep(15 * time.Second) // the failure detectors notice
	}
	isolatePair(true)
	var hidden []*lagWrite
	for i := 0; i < 3 && len(hidden) == 0; i++ { // the pair may share only one partition
		hidden = s.writeMany("plain", 2, []int{dead, partner})
	}
	s.blockWrites(func(m message) bool { return m.from == hostID(dead) })
	weak := s.writeMany("plain", 1, []int{dead})
	s.c.crash(dead, 0)
	s.wantOutcomes("writes on two silent nodes", hidden, others, "Unavailable")

	s.blockWrites(func(m message) bool { return m.from == hostID(partner) })
	isolatePair(false)
	s.cutOff("") // restores the distances
	time.Sleep(15 * time.Second)
	s.wantOutcomes("writes with one reachable copy", hidden, survivors, "reachable_nodes")
	s.wantOutcomes("writes on the dead node only", weak, survivors, "Unavailable")
	s.set(nil)

	check := func(when string) {
		s.wantOutcomes("quorum writes "+when, s.writeMany("plain", 2, survivors), survivors, "reachable_nodes", "replica")
		s.wantOutcomes("writes in eu "+when, s.writeMany(euBucket, 1, survivors), survivors, "reachable_nodes", "replica")
	}
	check("beside the dead node")

	// Further faults may make reads fail, but not miss writes.
	stopReaders := s.startReaders(rng.Uint64())
	victim := pick(rng, survivors...)
	s.partition(rng, victim)
	for range 2 {
		s.writeMany("plain", 2, survivors)
		s.writeMany(euBucket, 1, survivors)
		time.Sleep(3 * time.Second)
	}
	s.c.crash(victim, 0)
	s.must(s.c.start(victim))
	s.cutOff("")
	s.set(nil)
	time.Sleep(3 * time.Second)
	stopReaders()
	time.Sleep(30 * time.Second)
	check("after a restart")
}

// writePartners returns the nodes that can acknowledge a write together with the given one, once for each partition in
// which both are owners or fallbacks. After a change of weights, some pairs share none.
func (s *stalenessChecker) writePartners(node int) (partners []int) {
	e := s.currentEpoch()
	for p := range e.Partitions() {
		guardians := e.Guardians(p, replicationGroup(e, s.buckets["plain"]))
		for i, m := range s.c.members {
			if i != node && slices.Contains(guardians, m.id) && slices.Contains(guardians, s.c.members[node].id) {
				partners = append(partners, i)
			}
		}
	}
	return partners
}

// createEUBucket creates euBucket, which changes the ring, and waits until watermark rounds have passed that change.
func (s *stalenessChecker) createEUBucket() {
	made, err := s.c.admin(0).CreateBucket(s.Context(), &pb.CreateBucketRequest{
		Bucket: &pb.Bucket{Name: euBucket, Datacenters: map[string]uint32{"eu": 2}},
	})
	s.must(err)
	s.buckets[euBucket] = made.GetBucket()
	s.await("rounds have passed the ring change", 3*time.Minute, func() error {
		time.Sleep(healthyLag)
		if _, earliest := s.bounds("us"); time.Since(earliest) > healthyLag {
			return fmt.Errorf("the lag is %v", time.Since(earliest))
		}
		return nil
	})
}

// writeMany writes new items through the given nodes, and returns the writes that were acknowledged.
func (s *stalenessChecker) writeMany(bucket string, w int, via []int) []*lagWrite {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	var writers sync.WaitGroup
	writes := make([]*lagWrite, 24)
	for i := range writes {
		key := &pb.ItemKey{PartitionKey: fmt.Append(nil, s.numKeys.Add(1))}
		writers.Go(func() {
			put := &pb.PutRequest{Bucket: bucket, Key: key, Options: &pb.WriteOptions{W: replicaCountLevel(w)}}
			if _, err := s.c.kv(via[i%len(via)]).Put(ctx, put); err == nil {
				writes[i] = s.recordAt(bucket, key, w)
			}
		})
	}
	writers.Wait()
	return slices.DeleteFunc(writes, func(w *lagWrite) bool { return w == nil })
}

// wantOutcomes reads each write through one of the given nodes, once it has passed the bound.
func (s *stalenessChecker) wantOutcomes(what string, writes []*lagWrite, via []int, want ...string) {
	s.Helper()
	if len(writes) == 0 {
		s.Fatalf("%s: none was acknowledged", what)
	}
	time.Sleep(healthyLag + time.Millisecond)
	var readers sync.WaitGroup
	outcomes := make([]string, len(writes))
	for i, w := range writes {
		readers.Go(func() { outcomes[i] = s.judge(via[i%len(via)], w, healthyLag) })
	}
	readers.Wait()
	counts := map[string]int{}
	for _, outcome := range outcomes {
		counts[outcome]++
	}
	s.Logf("reads of %s: %v", what, counts)
	if slices.ContainsFunc(outcomes, func(outcome string) bool { return !slices.Contains(want, outcome) }) {
		s.Fatalf("reads of %s ended with %v, want only %v", what, counts, want)
	}
}
