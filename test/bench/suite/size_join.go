//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// numReplicas is the replication factor of a bucket in a cluster of at least three nodes.
	numReplicas = 3
	// In differingJoin, one of every rowsPerDifference rows is missing from one replica.
	rowsPerDifference = 1000

	// lightLoad is the number of client requests per second in loadedJoin.
	lightLoad = 200
	// defaultTransferRate is the default of --transfer-rate, in bytes per second.
	defaultTransferRate = 50 << 20
	// The streaming rate of loadedJoin is the mean over the rateWindow that ends at rampUpTime.
	rampUpTime = 10 * time.Second
	rateWindow = 3 * time.Second
)

// fullSpeedArgs lift the rate limits of a join or a rebuild. They also turn off periodic anti-entropy,
// which would add its own reads and remove the differences of differingJoin.
var fullSpeedArgs = []string{"--transfer-rate", "0", "--repair-rate", "1GiB", "--repair-interval", "0"}

// itemsPerNode returns the number of items that an average node of a cluster of the given size stores.
func (s *suite) itemsPerNode(nodes int) int {
	return (s.opts.rows + s.leafBucketRows) * numReplicas / nodes
}

// joinRun is one join of a new node to a copy of a loaded cluster.
type joinRun struct {
	*suite
	store  string
	nodes  []*spawn.Server // the last one is the new node
	bucket *bucketClient
	epoch  uint64 // of the rebalance, once it has begun
}

// measureJoin runs one of the measurements that add a node.
func (s *suite) measureJoin(ctx context.Context, store, name string) (report, error) {
	args := fullSpeedArgs
	if name == loadedJoin {
		args = nil
	}
	return s.onCopy(ctx, store, args, func(c *spawn.Cluster) (_ report, err error) {
		if name == differingJoin {
			if err := s.loseRows(ctx, c); err != nil {
				return report{}, err
			}
		}
		if err := startNodes(ctx, c.Servers); err != nil {
			return report{}, err
		}
		j := &joinRun{suite: s, store: store}
		if j.bucket, err = s.openBucket(ctx, store); err != nil {
			return report{}, err
		}
		defer func() { err = errors.Join(err, j.bucket.Close()) }()
		if err := j.stageNewNode(ctx, c); err != nil {
			return report{}, err
		}
		switch name {
		case loadedJoin:
			return j.measureUnderLoad(ctx)
		case reclaimDisk:
			return j.measureReclaim(ctx)
		}
		return j.measureCost(ctx, func() error { return j.awaitCleanup(ctx) })
	})
}

// loseRows silently removes one of every rowsPerDifference rows from one of the stopped nodes.
func (s *suite) loseRows(ctx context.Context, c *spawn.Cluster) error {
	data, err := newDataset(s.opts.rows, largeValueBytes)
	if err != nil {
		return err
	}
	for i, n := range c.Servers {
		var keys [][]byte
		for row := i * rowsPerDifference; row < data.rows; row += rowsPerDifference * len(c.Servers) {
			keys = append(keys, data.keys.Key(uint64(row)).Partition)
		}
		store, err := storage.Open(storage.Options{Dir: n.Dir})
		if err != nil {
			return err
		}
		lost, err := loseItems(ctx, store, keys)
		if err := errors.Join(err, store.Close()); err != nil {
			return err
		}
		s.logf("  removed %d rows from %s", lost, n.Name)
	}
	return nil
}

// loseItems removes the items with the given partition keys and no sort key, and returns their number.
func loseItems(ctx context.Context, store *storage.Store, partitionKeys [][]byte) (lost int, err error) {
	buckets, err := store.Buckets()
	if err != nil {
		return 0, err
	}
	for _, id := range buckets {
		for _, partition := range partitionKeys {
			key := storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, partition)), Partition: partition}
			state, err := store.Get(ctx, key)
			if err := errors.Join(err, store.FaultInjector().InjectLoss(ctx, key, false)); err != nil {
				return lost, err
			}
			if len(state.Versions) > 0 {
				lost++
			}
		}
	}
	return lost, nil
}

// stageNewNode starts another node, stages its join, and waits until the cluster is idle.
func (j *joinRun) stageNewNode(ctx context.Context, c *spawn.Cluster) error {
	n, err := c.NewServer(fmt.Sprint("n", len(c.Servers)+1), "--bootstrap-expect", "0")
	if err != nil {
		return err
	}
	c.Servers = append(c.Servers, n)
	j.nodes = c.Servers
	if err := n.Start(); err != nil {
		return err
	}
	err = j.await(ctx, j.nodes, func() error {
		_, err := j.bucket.StageChanges(ctx, client.Staging{Changes: []client.RingChange{{Kind: client.AddNode, Node: n.Name}}})
		return err
	})
	if err != nil {
		return err
	}
	return j.awaitIdle(ctx, j.store)
}

func (j *joinRun) apply(ctx context.Context) (err error) {
	j.epoch, _, err = j.bucket.ApplyChanges(ctx, "")
	return err
}

// rebalanceProgress returns the number of ranges that former owners have yet to drop. It returns an error until
// the rebalance of the epoch has committed and all ranges have been streamed.
func rebalanceProgress(ctx context.Context, c *client.Client, epoch uint64) (leftovers int, err error) {
	view, err := c.DescribeRing(ctx)
	if err != nil {
		return 0, err
	}
	for _, m := range view.Members {
		if m.Progress == nil {
			return 0, fmt.Errorf("%s reports no progress", m.Name)
		}
		if m.Progress.RangesDone < m.Progress.Ranges {
			return 0, fmt.Errorf("%s has streamed %d of %d ranges", m.Name, m.Progress.RangesDone, m.Progress.Ranges)
		}
		leftovers += m.Progress.Leftovers
	}
	if view.Moving || view.Epoch < epoch {
		return 0, errors.New("the rebalance has not committed")
	}
	return leftovers, nil
}

// checkCleanedUp returns an error until the rebalance of the epoch has ended and the former owners have dropped their ranges.
func checkCleanedUp(ctx context.Context, c *client.Client, epoch uint64) error {
	leftovers, err := rebalanceProgress(ctx, c, epoch)
	if leftovers > 0 {
		return fmt.Errorf("the former owners have yet to drop %d ranges", leftovers)
	}
	return err
}

// measureCost measures the join and a final step, per item moved. The throughput excludes that step, which
// mostly waits for timers.
func (j *joinRun) measureCost(ctx context.Context, afterStreaming func() error) (report, error) {
	items := j.itemsPerNode(len(j.nodes))
	var streamingTime time.Duration
	rep, err := j.countRecords(ctx, j.store, func() (report, error) {
		return j.measureWork(j.store, items, func() error {
			start := time.Now()
			if err := j.apply(ctx); err != nil {
				return err
			}
			err := j.await(ctx, j.nodes, func() error {
				_, err := rebalanceProgress(ctx, j.bucket.Client, j.epoch)
				return err
			})
			if err != nil {
				return err
			}
			streamingTime = time.Since(start)
			return afterStreaming()
		})
	})
	if err == nil {
		rep.Result.Total.PerSecond = float64(items) / streamingTime.Seconds()
	}
	return rep, err
}

// awaitCleanup waits until the former owners have dropped their ranges, and for the resulting compactions.
func (j *joinRun) awaitCleanup(ctx context.Context) error {
	err := j.await(ctx, j.nodes, func() error { return checkCleanedUp(ctx, j.bucket.Client, j.epoch) })
	if err != nil {
		return err
	}
	return j.awaitIdle(ctx, j.store)
}

// measureReclaim measures by how much the old nodes' databases shrink within --reclaim-time after streaming.
func (j *joinRun) measureReclaim(ctx context.Context) (report, error) {
	old := j.nodes[:len(j.nodes)-1]
	before, err := databaseSizes(old)
	if err != nil {
		return report{}, err
	}
	freed := make([]float64, len(old))
	var waited time.Duration
	rep, err := j.measureCost(ctx, func() error {
		start := time.Now()
		return j.await(ctx, j.nodes, func() error {
			sizes, err := databaseSizes(old)
			if err != nil {
				return err
			}
			for i, size := range sizes {
				freed[i] = 1 - size/before[i]
			}
			if waited = time.Since(start); slices.Min(freed) < minDiskFreedShare && waited < j.opts.reclaimTime {
				return fmt.Errorf("the old nodes have freed %.2f of their disk space", freed)
			}
			return nil
		})
	})
	rep.Figures = map[string]float64{diskFreedShare: slices.Min(freed), reclaimSeconds: waited.Seconds()}
	for i, n := range old {
		rep.Figures[diskFreedShare+"_"+n.Name] = freed[i]
	}
	return rep, err
}

// databaseSizes returns the size of each node's database. It excludes the ballast file, whose size is fixed.
func databaseSizes(nodes []*spawn.Server) (sizes []float64, err error) {
	for _, n := range nodes {
		size, err := dirBytes(filepath.Join(n.Dir, "db"))
		if err != nil {
			return nil, err
		}
		sizes = append(sizes, size)
	}
	return sizes, nil
}

// measureUnderLoad runs a light load for --duration before the join, and then while the new node streams.
func (j *joinRun) measureUnderLoad(ctx context.Context) (report, error) {
	runner, err := j.warmUpRunner(ctx, readShare(50), lightLoad, j.bucket.getOrPut)
	if err != nil {
		return report{}, err
	}
	before := runner.Run(ctx, j.opts.duration)
	loadCtx, stopLoad := context.WithCancel(ctx)
	result := make(chan *bench.Result, 1)
	go func() { result <- runner.Run(loadCtx, awaitTimeout) }()
	samples, err := j.sampleStreaming(ctx)
	stopLoad()
	during := <-result
	if err != nil {
		return report{}, err
	}
	last := samples[len(samples)-1]
	return report{Result: during, Figures: map[string]float64{
		transferRateShare: rateAfterRampUp(samples) / defaultTransferRate,
		meanTransferRate:  last.bytes / last.elapsed.Seconds() / 1e6,
		failedRequests:    float64(before.Total.Failed + during.Total.Failed),
		p99Before:         before.Total.Latency.P99,
		p99During:         during.Total.Latency.P99,
	}}, nil
}

// streamSample is the amount of data that the new node had received some time after the join began.
type streamSample struct {
	elapsed time.Duration
	bytes   float64
}

// sampleStreaming begins the join, and samples it until streaming ends or --join-time has passed.
func (j *joinRun) sampleStreaming(ctx context.Context) ([]streamSample, error) {
	if err := j.apply(ctx); err != nil {
		return nil, err
	}
	start, samples := time.Now(), []streamSample{{}}
	err := j.await(ctx, j.nodes, func() error {
		metrics, err := scrape(ctx, j.nodes[len(j.nodes)-1])
		if err != nil {
			return err
		}
		samples = append(samples, streamSample{time.Since(start), metrics["starling_transfer_bytes_total"]})
		if time.Since(start) < j.opts.joinTime {
			_, err = rebalanceProgress(ctx, j.bucket.Client, j.epoch)
		}
		return err
	})
	return samples, err
}

// rateAfterRampUp returns the bytes per second in the rateWindow that ends at rampUpTime, or with the last
// byte if that arrived earlier. The first sample must be the zero value.
func rateAfterRampUp(samples []streamSample) float64 {
	total := samples[len(samples)-1].bytes
	end := slices.IndexFunc(samples, func(s streamSample) bool { return s.elapsed >= rampUpTime || s.bytes == total })
	if end == 0 {
		return 0
	}
	begin := end - 1
	for begin > 0 && samples[end].elapsed-samples[begin].elapsed < rateWindow {
		begin--
	}
	return (samples[end].bytes - samples[begin].bytes) / (samples[end].elapsed - samples[begin].elapsed).Seconds()
}
