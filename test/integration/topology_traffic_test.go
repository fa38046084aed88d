package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// trafficKind sends one request for scattered keys to node 0. Each bucket is named after its policy.
type trafficKind struct {
	name   string
	policy causal.Policy
	send   func(ctx context.Context, c *cluster, bucket string) error
}

func scatteredKey() *pb.ItemKey { return key(rand.Text(), "") }

func onlyError[T any](_ T, err error) error { return err }

func sendBatchPut(ctx context.Context, c *cluster, bucket string) error {
	req := &pb.BatchPutRequest{Bucket: bucket}
	for range 20 {
		req.Items = append(req.Items, &pb.BatchPutItem{Key: scatteredKey(), Value: []byte("v")})
	}
	return onlyError(c.KV(0).BatchPut(ctx, req))
}

var writeTraffic = []trafficKind{
	{"puts", causal.LastWriteWins, func(ctx context.Context, c *cluster, b string) error {
		return onlyError(c.KV(0).Put(ctx, &pb.PutRequest{Bucket: b, Key: scatteredKey()}))
	}},
	{"large puts", causal.LastWriteWins, func(ctx context.Context, c *cluster, b string) error {
		return onlyError(c.KV(0).Put(ctx, &pb.PutRequest{Bucket: b, Key: scatteredKey(), Value: make([]byte, 65<<10)}))
	}},
	{"batch puts", causal.LastWriteWins, sendBatchPut},
	{"batch deletes", causal.LastWriteWins, func(ctx context.Context, c *cluster, b string) error {
		req := &pb.BatchDeleteRequest{Bucket: b}
		for range 20 {
			req.Items = append(req.Items, &pb.BatchDeleteItem{Key: scatteredKey()})
		}
		return onlyError(c.KV(0).BatchDelete(ctx, req))
	}},
	{"linearizable writes", causal.Linear, func(ctx context.Context, c *cluster, b string) error {
		return onlyError(c.KV(0).Change(ctx, &pb.ChangeRequest{Bucket: b, Key: scatteredKey(), Action: &pb.ChangeRequest_Put{}}))
	}},
	{"transactions", causal.Linear, func(ctx context.Context, c *cluster, b string) error {
		req := &pb.TransactRequest{Token: requestID()}
		for range 5 {
			req.Actions = append(req.Actions, &pb.TransactAction{Bucket: b, Key: scatteredKey(), Write: &pb.TransactAction_Put{}})
		}
		return onlyError(pb.NewTransactionsClient(c.Conn(0)).Transact(ctx, req))
	}},
}

var readFromAll = &pb.ReadOptions{R: consistencyLevel(pb.Level_LEVEL_ALL)}

var readTraffic = []trafficKind{
	{"gets", causal.LastWriteWins, func(ctx context.Context, c *cluster, b string) error {
		return onlyError(c.KV(0).Get(ctx, &pb.GetRequest{Bucket: b, Key: key("cached", ""), Options: readFromAll}))
	}},
	{"batch gets", causal.LastWriteWins, func(ctx context.Context, c *cluster, b string) error {
		keys := []*pb.ItemKey{scatteredKey(), scatteredKey()}
		return onlyError(c.KV(0).BatchGet(ctx, &pb.BatchGetRequest{Bucket: b, Keys: keys, Options: readFromAll}))
	}},
	{"queries", causal.LastWriteWins, func(ctx context.Context, c *cluster, b string) error {
		return onlyError(c.KV(0).Query(ctx, &pb.QueryRequest{Bucket: b, PartitionKey: []byte("p"), Options: readFromAll}))
	}},
	{"scans", causal.LastWriteWins, func(ctx context.Context, c *cluster, b string) error {
		stream, err := c.KV(0).Scan(ctx, &pb.ScanRequest{Bucket: b, Options: readFromAll})
		for err == nil {
			_, err = stream.Recv()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	}},
}

// start repeats the request with the given pause until stop is called.
func (k trafficKind) start(c *cluster, pause time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		for k.send != nil && workers.Sleep(ctx, pause) {
			if err := k.send(c.t.Context(), c, k.policy.String()); err != nil {
				c.t.Errorf("%s: %v", k.name, err)
				return
			}
		}
	})
	return func() { cancel(); sender.Wait() }
}

func (c *cluster) createPolicyBucket(p causal.Policy, n uint32) {
	c.createBucket(&pb.Bucket{Name: p.String(), N: n, Conflict: metadata.PolicyToProto(p)})
}

// Node 1 sees only the requests that node 0 sends to its replicas.
func TestClientTrafficReachesReplicas(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 2, Configure: func(_ int, cfg *config.Config) {
			cfg.RepairInterval = 5 * time.Second
		}})
		c.createPolicyBucket(causal.LastWriteWins, 2)
		c.createPolicyBucket(causal.Linear, 2)
		c.put(0, &pb.PutRequest{Bucket: causal.LastWriteWins.String(), Key: key("cached", "")})
		expect := func(when string, want bool) {
			for i := range 2 {
				if got := hooks(c.Node(i)).HasClientTraffic(); got != want {
					t.Errorf("%s: node %d has client traffic: %t", when, i, got)
				}
			}
		}
		for _, kind := range slices.Concat(readTraffic, writeTraffic) {
			stop := kind.start(c, 100*time.Millisecond)
			time.Sleep(2 * time.Second)
			expect("during "+kind.name, true)
			stop()
			time.Sleep(2 * time.Second)
			expect("after "+kind.name, false)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		var polls sync.WaitGroup
		defer polls.Wait()
		for range 20 {
			polls.Go(func() {
				if _, err := c.KV(0).WaitChange(ctx, &pb.WaitChangeRequest{Bucket: causal.Linear.String(), Key: scatteredKey()}); err != nil {
					t.Error(err)
				}
			})
		}
		for workers.Sleep(ctx, time.Second) {
			expect("during long polls and repair", false)
		}
	})
}

// A joining node's compactions write at most 4 bytes for each byte that it receives.
func TestJoinDoesNotRewriteItsData(t *testing.T) {
	run := func(kind trafficKind, pause time.Duration) {
		t.Run(kind.name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				m, received := joinBeside(t, kind, pause)
				t.Logf("received %d bytes, logged %d, compacted %d; %d flushes", received, m.WALBytesWritten, m.BytesCompacted, m.Flushes)
				if m.BytesCompacted > 4*received {
					t.Error("compactions wrote more than 4 bytes per byte received")
				}
				// Forced flushes cause those compactions, and show even at a size at which the store defers them.
				if most := int64(m.WALBytesWritten>>20) + 2; m.Flushes > most {
					t.Errorf("want at most %d flushes", most)
				}
				if kind.send == nil && m.WALBytesWritten > received/4 {
					t.Error("an idle join did not ingest its data")
				}
			})
		})
	}
	for _, kind := range writeTraffic {
		run(kind, 100*time.Millisecond)
	}
	run(trafficKind{"too few puts to count", causal.LastWriteWins, writeTraffic[0].send}, 600*time.Millisecond)
	run(trafficKind{"rare batches", causal.LastWriteWins, sendBatchPut}, 6*time.Second)
	run(trafficKind{name: "idle", policy: causal.LastWriteWins}, 0)
}

// joinBeside joins a second node during the given traffic. It returns that node's metrics and the bytes that it
// received. Each partition is just large enough to be ingested.
func joinBeside(t *testing.T, kind trafficKind, pause time.Duration) (_ storage.Metrics, received uint64) {
	const numItems, valueBytes = 10_000, 400 // compactions would not copy larger values
	c := newCluster(t, testcluster.Options{Nodes: 1, SpareNodes: 1, Configure: func(_ int, cfg *config.Config) {
		cfg.Partitions, cfg.RepairInterval, cfg.ScrubRate = 32, 0, 0
		cfg.TransferRate = 1 << 20
		if pause > time.Second/2 {
			cfg.TransferRate /= 8 // so that enough writes arrive
		}
	}})
	c.createPolicyBucket(kind.policy, 1)
	bucket := hooks(c.Node(0)).BucketID(kind.policy.String())
	now, err := hooks(c.Node(0)).NextHLC()
	must(t, err)
	merges := make([]storage.MergeRequest, numItems)
	for i := range merges {
		partition, value := []byte(numberedName("p", i)), make([]byte, valueBytes)
		rand.Read(value)
		state, _ := causal.Mint(kind.policy, causal.State{}, 1, now, causal.Write{Value: value})
		if kind.policy == causal.Linear {
			state.Versions[0].Paxos = &causal.PaxosMeta{Ballot: causal.Ballot{Number: uint64(now), Actor: 1}}
		}
		merges[i] = storage.MergeRequest{
			Key:    storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, partition)), Partition: partition},
			Policy: kind.policy, State: state, Group: 1, Background: true,
		}
	}
	for part := range slices.Chunk(merges, 100) {
		must(t, errors.Join(c.Node(0).Store().Merge(t.Context(), part)...))
	}
	c.Start(1)
	time.Sleep(2 * time.Second) // node 0 sees the new node
	defer kind.start(c, pause)()
	join := c.ringChange(pb.RingChange_KIND_ADD, 1)
	join.Weight = 15
	c.beginRingChanges(0, join)
	c.EventuallyWithin(5*time.Minute, "the items have arrived", func() bool {
		p := hooks(c.Node(1)).StreamingProgress()
		return p.Items > numItems/2 && p.CompletedRanges == p.PlannedRanges
	})
	return c.Node(1).Store().Metrics(), hooks(c.Node(1)).StreamingProgress().BytesSinceStartup
}
