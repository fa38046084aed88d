//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/probe"
)

// Values of --after.
const (
	afterReplacement = "replacement"
	afterJoin        = "join"
	afterRestart     = "restart"
)

// clusterEvents maps each value of --after to the function that changes a cluster.
var clusterEvents = map[string]func(*suite, context.Context, *featureStore) error{
	afterReplacement: (*suite).replaceNode, afterJoin: (*suite).addNode, afterRestart: (*suite).restartNodes,
}

// maxAfterRatio is the target for a read's CPU time after an event, relative to a fresh cluster.
const maxAfterRatio = 1.2

// fastRoundArgs make the low watermarks trail the clock by about ten seconds instead of ten minutes. Few
// partitions keep such frequent rounds cheap.
var fastRoundArgs = []string{"--partitions", "16", "--repair-interval", "3s", "--request-timeout", "3s"}

// settlingRounds is the number of times that the low watermarks must pass the clock before the ballots up to
// an event are settled. That takes two rounds, of which the second begins after the first has ended. The
// leader may be in the middle of an earlier pair, and the GC thresholds follow a round later.
const settlingRounds = 4

// eventTimeout limits an event and the waits for watermarks before and after it.
const eventTimeout = 10 * time.Minute

// measureAfter loads two clusters of the current build, puts the first through an event, and compares their reads.
func (s *suite) measureAfter(ctx context.Context, event string) (c comparison, err error) {
	c = comparison{Title: fmt.Sprintf("after a %s, relative to a fresh cluster", event), Limit: maxAfterRatio}
	defer func() { err = errors.Join(err, s.stopServers()) }()
	cases, o := readCases(s.opts.cases), s.opts.spawnOptions(storeStarling)
	o.args = slices.Concat(fastRoundArgs, o.args)
	var stores []*featureStore
	s.logf("\nstarting and loading two clusters for a %s", event)
	for _, name := range []string{"after-" + event, "without-" + event} {
		store, err := s.startFeatureStore(ctx, name, o, cases)
		if err != nil {
			return c, err
		}
		defer store.close()
		stores = append(stores, store)
		if event == afterJoin {
			o.nodes++ // the fresh cluster starts with the size that the other will have
		}
	}
	if err := s.runEvent(ctx, event, stores[0]); err != nil {
		return c, fmt.Errorf("%s: %w", event, err)
	}
	err = s.compare(ctx, &c, stores, cases)
	return c, err
}

// runEvent changes a cluster, and waits until the change has settled.
func (s *suite) runEvent(ctx context.Context, event string, store *featureStore) error {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	// As in a cluster that has run for a while, the items must be older than the low watermarks.
	if err := s.awaitWatermarks(ctx, store.name, time.Now()); err != nil {
		return err
	}
	if err := clusterEvents[event](s, ctx, store); err != nil {
		return err
	}
	s.logf("waiting for the %s to settle", event)
	for range settlingRounds {
		if err := s.awaitWatermarks(ctx, store.name, time.Now()); err != nil {
			return err
		}
	}
	return nil
}

// awaitWatermarks waits until every low watermark of a cluster has passed the given time.
func (s *suite) awaitWatermarks(ctx context.Context, store string, since time.Time) error {
	c := s.clusters[store]
	return s.await(ctx, c.Servers, func() error {
		for _, n := range c.Servers {
			elapsed := time.Since(since).Seconds()
			metrics, err := s.nodeMetrics(ctx, c, n)
			if err != nil {
				return err
			}
			if age := metrics["starling_watermark_oldest_seconds"]; age == 0 || age >= elapsed {
				return fmt.Errorf("the oldest low watermark of %s is %.0f s old", n.Name, age)
			}
		}
		return nil
	})
}

// replaceNode kills the last node, and replaces it with one that has the same name and an empty disk.
func (s *suite) replaceNode(ctx context.Context, store *featureStore) error {
	nodes := s.clusters[store.name].Servers
	n := nodes[len(nodes)-1]
	n.Kill()
	if err := os.RemoveAll(n.Dir); err != nil {
		return err
	}
	admin, err := s.openAdmin(ctx, store.name)
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close() }() // no call is in flight
	// The cluster rejects the new node until the change has been staged.
	if err := stageChange(ctx, admin, client.RingChange{Kind: client.ReplaceNode, Node: n.Name}); err != nil {
		return err
	}
	n.Args = append(n.Args, "--bootstrap-expect", "0")
	if err := n.Start(); err != nil {
		return err
	}
	return s.rebalance(ctx, admin, nodes)
}

// addNode joins a new node to the cluster.
func (s *suite) addNode(ctx context.Context, store *featureStore) error {
	c := s.clusters[store.name]
	n, err := c.NewServer(fmt.Sprint("n", len(c.Servers)+1), "--bootstrap-expect", "0")
	if err != nil {
		return err
	}
	if s.opts.production {
		productionCluster{c}.configureNode(n)
	}
	if err := s.enableAPI(store.name, n); err != nil {
		return err
	}
	admin, err := s.openAdmin(ctx, store.name)
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close() }() // no call is in flight
	c.Servers, store.api.addrs = append(c.Servers, n), s.apiAddrs[store.name]
	if err := n.Start(); err != nil {
		return err
	}
	if err := stageChange(ctx, admin, client.RingChange{Kind: client.AddNode, Node: n.Name}); err != nil {
		return err
	}
	return s.rebalance(ctx, admin, c.Servers)
}

// restartNodes shuts each node down cleanly and starts it again, one at a time.
func (s *suite) restartNodes(ctx context.Context, store *featureStore) error {
	nodes := s.clusters[store.name].Servers
	for _, n := range nodes {
		if err := n.Stop(stopTimeout); err != nil {
			return err
		}
		if err := n.Start(); err != nil {
			return err
		}
		config, err := s.userTLS(store.name)
		if err != nil {
			return err
		}
		health := newAPIClient([]string{n.HTTP}, config, 1)
		err = s.await(ctx, nodes, func() error {
			return health.send(ctx, 0, apiRequest{method: http.MethodGet, path: "/readyz?settled"})
		})
		if health.http.CloseIdleConnections(); err != nil {
			return err
		}
	}
	return nil
}

// openAdmin returns a client that may change the topology. The caller must close it.
func (s *suite) openAdmin(ctx context.Context, store string) (*client.Client, error) {
	if !s.opts.production {
		return s.openClient(ctx, store)
	}
	c := productionCluster{s.clusters[store]}
	config, err := client.LoadTLS(c.adminCerts())
	if err != nil {
		return nil, err
	}
	return client.Open(ctx, probe.ClientAddrs(c.Servers), client.WithTLS(config))
}

// stageChange retries, because the members need a moment to notice that a node has started or died.
func stageChange(ctx context.Context, admin *client.Client, change client.RingChange) error {
	return retry(ctx, func() error {
		return errorOf(admin.StageChanges(ctx, client.Staging{Changes: []client.RingChange{change}}))
	})
}

// rebalance applies the staged changes, and waits until the former owners have dropped their ranges.
func (s *suite) rebalance(ctx context.Context, admin *client.Client, nodes []*spawn.Server) error {
	var epoch uint64
	err := retry(ctx, func() (err error) {
		epoch, _, err = admin.ApplyChanges(ctx, "")
		return err
	})
	if err != nil {
		return err
	}
	return s.await(ctx, nodes, func() error { return checkCleanedUp(ctx, admin, epoch) })
}
