//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/bench/growth"
)

// processCluster is a growth.Cluster of server processes.
type processCluster struct {
	*spawn.Cluster // includes the node that joins later
	nodes          []growth.Node

	mu      sync.Mutex
	started map[int]bool
}

// withProcessCluster calls run with a new cluster, and then stops the cluster.
func (s *suite) withProcessCluster(ctx context.Context, name string, args []string, run func(growth.Cluster) error) error {
	c, err := s.newProcessCluster(name, args)
	if err != nil {
		return err
	}
	s.clusters[name] = c.Cluster
	for i := range s.opts.nodes {
		if err := c.Start(i); err != nil {
			return err
		}
	}
	if err := awaitReady(ctx, c.Servers[:s.opts.nodes]); err != nil {
		return err
	}
	return errors.Join(run(c), s.stopServers())
}

func (s *suite) newProcessCluster(name string, args []string) (*processCluster, error) {
	dir := filepath.Join(s.dir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	cluster, err := spawn.NewCluster(spawn.Options{
		Nodes: s.opts.nodes, Name: name, Binary: s.opts.starlingBinary, Dir: dir,
		Args: slices.Concat(args, s.opts.settings), Env: s.opts.serverEnv(), OwnProcessGroup: true,
	})
	if err != nil {
		return nil, err
	}
	joiner, err := cluster.NewServer(fmt.Sprint("n", s.opts.nodes+1), "--bootstrap-expect", "0")
	if err != nil {
		return nil, err
	}
	cluster.Servers = append(cluster.Servers, joiner)
	apiAddrs, err := spawn.FreeAddrs(len(cluster.Servers))
	if err != nil {
		return nil, err
	}
	c := &processCluster{Cluster: cluster, started: map[int]bool{}}
	for i, n := range c.Servers {
		n.Args = append(n.Args, "--api-addr", apiAddrs[i])
		n.OnUnexpectedExit = func(how *os.ProcessState) { s.abort(fmt.Errorf("%s: %v\n%s", n.Name, how, n.Tail(20))) }
		c.nodes = append(c.nodes, growth.Node{Name: n.Name, Client: n.Client, HTTP: n.HTTP, API: apiAddrs[i]})
	}
	return c, nil
}

func (c *processCluster) Running() (nodes []growth.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, n := range c.nodes {
		if c.started[i] {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (c *processCluster) setStarted(i int, started bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started[i] = started
}

func (c *processCluster) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

func (c *processCluster) Start(i int) error {
	defer c.setStarted(i, true)
	return c.Servers[i].Start()
}

func (c *processCluster) SetRepairInterval(d time.Duration) {
	for _, n := range c.Servers {
		n.Args = append(n.Args, "--repair-interval", d.String())
	}
}

func (c *processCluster) Stop(i int) error {
	c.setStarted(i, false)
	return c.Servers[i].Stop(stopTimeout)
}

func (c *processCluster) Crash(i int) error {
	c.setStarted(i, false)
	c.Servers[i].Kill()
	return nil
}
