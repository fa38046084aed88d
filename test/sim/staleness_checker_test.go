package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sort"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// deletedBucket is the bucket in which each lagWrite is a delete.
const deletedBucket = "default"

// stalenessChecker judges bounded reads by the simulation's true time, which no node's clock affects.
type stalenessChecker struct {
	*lagCluster

	outcomesMu sync.Mutex
	outcomes   map[string]int // the number of reads by proof or error code
}

func newStalenessChecker(l *lagCluster) *stalenessChecker {
	return &stalenessChecker{lagCluster: l, outcomes: map[string]int{}}
}

// olderThan returns the writes that a read with the given bound must reflect, oldest first.
func (s *stalenessChecker) olderThan(bound time.Duration) []*lagWrite {
	s.ackedMu.Lock()
	defer s.ackedMu.Unlock()
	return s.acked[:sort.Search(len(s.acked), func(i int) bool { return time.Since(s.acked[i].at) <= bound })]
}

// read makes the weakest bounded read that covers a write.
func (s *stalenessChecker) read(ctx context.Context, via int, w *lagWrite, bound time.Duration) (*pb.GetResponse, error) {
	service := pb.NewGuaranteesClient(s.c.clientConn(via))
	req := &pb.BoundedGetRequest{
		Get: &pb.GetRequest{
			Bucket: w.bucket, Key: &pb.ItemKey{PartitionKey: w.key.Partition}, Options: &pb.ReadOptions{Explain: true},
		},
		MaxStalenessMs: uint64(bound.Milliseconds()),
	}
	if w.w > 1 {
		return service.GetWrittenAt(ctx, &pb.WrittenAtGetRequest{Bounded: req, WrittenAt: replicaCountLevel(w.w)})
	}
	return service.GetBounded(ctx, req)
}

// judge reads the item of a write that is older than bound. It returns the proof or the error code.
func (s *stalenessChecker) judge(via int, w *lagWrite, bound time.Duration) (outcome string) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	age := time.Since(w.at)
	got, err := s.read(ctx, via, w, bound)
	s.outcomesMu.Lock()
	defer s.outcomesMu.Unlock()
	defer func() { s.outcomes[outcome]++ }()
	if err != nil {
		return status.Code(err).String()
	}
	s.tally.Count(history.NoExcuse, 1)
	if found := len(got.Versions) > 0; found == (w.bucket == deletedBucket) && !s.Failed() {
		s.Errorf("a read of %s/%s with the bound %v misses a write that was acknowledged %v earlier: %v",
			w.bucket, w.key.Partition, bound, age, got.Explain)
	}
	return got.Explain.StalenessProof
}

// startReaders reads through each node until the result is called. It prefers the writes that have just
// passed the bound. It also deletes items, which lagCluster does not.
func (s *stalenessChecker) startReaders(seed uint64) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var readers sync.WaitGroup
	for i := range s.regions {
		rng := rand.New(rand.NewPCG(seed, uint64(100+i)))
		readers.Go(func() {
			for sleep(ctx, time.Duration(rng.IntN(400))*time.Millisecond) == nil {
				bound := pick(rng, time.Millisecond, time.Second, 2*time.Second, 5*time.Second)
				if due := s.olderThan(bound); len(due) > 0 {
					s.judge(i, due[len(due)-1-rng.IntN(min(len(due), pick(rng, 3, 100)))], bound)
				}
				if rng.IntN(10) == 0 {
					readers.Go(func() { s.putAndDelete(ctx, i) })
				}
			}
		})
	}
	return func() {
		cancel()
		readers.Wait()
	}
}

func (s *stalenessChecker) putAndDelete(ctx context.Context, via int) {
	key := &pb.ItemKey{PartitionKey: fmt.Append(nil, s.numKeys.Add(1))}
	options := &pb.WriteOptions{W: replicaCountLevel(1)}
	put, err := s.c.kv(via).Put(ctx, &pb.PutRequest{Bucket: deletedBucket, Key: key, Options: options})
	if err != nil || sleep(ctx, 3*time.Second) != nil { // a fault may begin in between
		return
	}
	_, err = s.c.kv(via).Delete(ctx, &pb.DeleteRequest{Bucket: deletedBucket, Key: key, Context: put.Context, Options: options})
	s.record(deletedBucket, key, err == nil)
}

// blockWrites is like blockData, but lets reads pass.
func (s *stalenessChecker) blockWrites(match func(message) bool) {
	s.blockData(func(m message) bool { return m.kind != "Read" && match(m) })
}

// wantOutcome reads all writes through a node, once they have passed the bound.
func (s *stalenessChecker) wantOutcome(via int, want string) {
	s.Helper()
	time.Sleep(healthyLag + time.Millisecond)
	due := s.olderThan(healthyLag)
	if len(due) == 0 {
		s.Fatal("no write was acknowledged")
	}
	for _, w := range due {
		if got := s.judge(via, w, healthyLag); got != want {
			s.Fatalf("the read of %s ended with %s, want %s", w.key.Partition, got, want)
		}
	}
}
