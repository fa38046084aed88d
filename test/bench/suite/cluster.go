//go:build unix

package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/probe"
)

const (
	// readyTimeout and stopTimeout limit the startup and shutdown of the nodes.
	readyTimeout = time.Minute
	stopTimeout  = 30 * time.Second
)

// spawnOptions holds the properties in which the clusters of one benchmark can differ.
type spawnOptions struct {
	binary string
	nodes  int
	args   []string
}

func (o *options) spawnOptions(store string) spawnOptions {
	return spawnOptions{o.binaries[store], o.nodes, o.nodeArgs(store)}
}

// startCluster starts the nodes of the current build or of the release, and waits until they accept
// requests.
func (s *suite) startCluster(ctx context.Context, name, parent string) error {
	return s.startClusterWith(ctx, name, parent, s.opts.spawnOptions(name))
}

func (s *suite) startClusterWith(ctx context.Context, name, parent string, o spawnOptions) error {
	dir := filepath.Join(parent, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	c, err := spawn.NewCluster(spawn.Options{
		Nodes: o.nodes, Name: name, Binary: o.binary, Dir: dir,
		Args: o.args, Env: s.opts.serverEnv(), OwnProcessGroup: true,
	})
	if err != nil {
		return err
	}
	s.clusters[name] = c
	if s.opts.production {
		if err := (productionCluster{c}).configure(ctx); err != nil {
			return err
		}
	}
	if s.opts.suite == apiSuite || s.opts.suite == featuresSuite || slices.ContainsFunc(s.opts.measurements, usesHTTP) {
		if err := s.enableAPI(name, c.Servers...); err != nil {
			return err
		}
	}
	for _, n := range c.Servers {
		err = errors.Join(err, n.Start())
	}
	if err != nil {
		return err
	}
	if s.opts.production {
		return productionCluster{c}.activate(ctx)
	}
	return awaitReady(ctx, c.Servers)
}

// enableAPI gives API ports to a store's nodes, which must not have started.
func (s *suite) enableAPI(store string, nodes ...*spawn.Server) error {
	addrs, err := spawn.FreeAddrs(len(nodes))
	if err != nil {
		return err
	}
	for i, n := range nodes {
		n.Args = append(n.Args, "--api-addr", addrs[i], "--api-shutdown-delay", "0")
	}
	s.apiAddrs[store] = append(s.apiAddrs[store], addrs...)
	return nil
}

// startNodes starts the nodes that are not running, and waits until all accept requests.
func startNodes(ctx context.Context, nodes []*spawn.Server) error {
	for _, n := range nodes {
		if n.Running() {
			continue
		}
		if err := n.Start(); err != nil {
			return err
		}
	}
	return awaitReady(ctx, nodes)
}

func awaitReady(ctx context.Context, nodes []*spawn.Server) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return probe.AwaitReady(ctx, nodes)
}

// nodeArgs returns the flags of a store's nodes. The user's settings come last, so that they
// override the suite's.
func (o *options) nodeArgs(name string) []string {
	// Disable scrubbing, which could run during one store's measurements and skew the comparison.
	args := []string{"--log-level", "warn", "--scrub-rate", "0"}
	if o.suite == sizeSuite {
		size := strconv.Itoa(o.cacheMiB) + "MiB"
		args = append(args, "--cache-bytes", size, "--item-cache-bytes", size)
	}
	if name == storeRelease {
		return append(args, o.releaseSettings...)
	}
	if o.profileDir != "" {
		args = append(args, "--pprof", "on")
	}
	return append(args, o.settings...)
}

// signalCluster sends a signal to every node.
func signalCluster(c *spawn.Cluster, signal os.Signal) (err error) {
	for _, n := range c.Servers {
		err = errors.Join(err, n.Signal(signal))
	}
	return err
}

// serverEnv limits each server to its share of the CPUs. It overrides an inherited GOMAXPROCS,
// because the last setting of a variable wins.
func (o *options) serverEnv() []string { return []string{"GOMAXPROCS=" + strconv.Itoa(o.maxProcs)} }
