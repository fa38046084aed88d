//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// emptyDirSuffix names the copy of a node's directory from before the load.
const emptyDirSuffix = "-empty"

// saveEmptyNode copies the directory of a store's last node, which must not hold any rows yet.
func (s *suite) saveEmptyNode(ctx context.Context, store string) error {
	b, err := s.openBucket(ctx, store)
	if err != nil {
		return err
	}
	nodes := s.clusters[store].Servers
	n := nodes[len(nodes)-1]
	if err := errors.Join(b.Close(), n.Stop(stopTimeout)); err != nil {
		return err
	}
	if err := copyDataDir(n.Dir, n.Dir+emptyDirSuffix); err != nil {
		return err
	}
	return startNodes(ctx, nodes)
}

// measureRebuild rolls the last node's disk back to before the load. The node detects the rollback, and
// rebuilds all its replicas by anti-entropy. A node with a new directory would have to join instead.
func (s *suite) measureRebuild(ctx context.Context, store string) (report, error) {
	last := s.opts.nodes - 1
	emptyDir := s.clusters[store].Servers[last].Dir + emptyDirSuffix
	return s.onCopy(ctx, store, fullSpeedArgs, func(c *spawn.Cluster) (report, error) {
		n, items := c.Servers[last], s.itemsPerNode(s.opts.nodes)
		if err := errors.Join(os.RemoveAll(n.Dir), copyDataDir(emptyDir, n.Dir)); err != nil {
			return report{}, err
		}
		if err := startNodes(ctx, c.Servers[:last]); err != nil {
			return report{}, err
		}
		if err := s.awaitIdle(ctx, store); err != nil {
			return report{}, err
		}
		return s.countRecords(ctx, store, func() (report, error) {
			if err := n.Start(); err != nil {
				return report{}, err
			}
			return s.measureWork(store, items, func() error { return s.awaitRebuild(ctx, c, items) })
		})
	})
}

func (s *suite) awaitRebuild(ctx context.Context, c *spawn.Cluster, items int) error {
	return s.await(ctx, c.Servers, func() error {
		m, err := s.sumMetrics(ctx, c)
		if err != nil {
			return err
		}
		// No partition is rebuilding before the node has detected the rollback either.
		repaired := int(m["starling_repair_items_fetched_total"] + m["starling_repair_items_pushed_total"])
		if partitions := m["starling_rebuilding_partitions"]; partitions > 0 || repaired < items/2 {
			return fmt.Errorf("%.0f partitions are rebuilding", partitions)
		}
		return nil
	})
}
