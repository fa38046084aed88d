//go:build unix

package chaos

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/chaos/seam"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// processCluster is a Cluster of test/chaos/victim processes on loopback.
type processCluster struct {
	*spawn.Cluster
	nodes []*nodeProcess

	mu           sync.Mutex
	blockedLinks map[Link]bool
}

// StartProcesses builds the victim binary and starts a cluster, with data and logs in dir.
// args holds additional server flags.
func StartProcesses(dir string, nodes int, args ...string) (Cluster, error) {
	binary := filepath.Join(dir, "victim")
	if err := proctest.Build("", "test/chaos/victim", binary); err != nil {
		return nil, err
	}
	all, err := spawn.NewCluster(spawn.Options{
		Nodes: nodes, Name: "chaos", Binary: binary, Dir: dir, OwnProcessGroup: true,
		Args: append([]string{"--cache-bytes", "16MiB", "--memtable-bytes", "8MiB", "--drain-timeout", "3s"}, args...),
	})
	if err != nil {
		return nil, err
	}
	p := &processCluster{Cluster: all, blockedLinks: map[Link]bool{}}
	for _, s := range all.Servers {
		p.nodes = append(p.nodes, newNodeProcess(s))
	}
	for i := range nodes {
		if err := p.Start(i); err != nil {
			return nil, errors.Join(err, p.Close())
		}
	}
	return p, nil
}

func (p *processCluster) Size() int { return len(p.nodes) }

func (p *processCluster) SupportedFaults() []FaultKind {
	return []FaultKind{Kill, Pause, NetworkPartition, OneWayPartition, SyncError, SyncDelay, DiskFull, RestartAll}
}

func (p *processCluster) UnsupportedFaults() []string { return nil }

func (p *processCluster) DataDir(i int) string { return p.nodes[i].Dir }

func (p *processCluster) FinalDataDir(i int) (string, error) { return p.DataDir(i), nil }

func (p *processCluster) Running(i int) bool { return p.nodes[i].Running() }

func (p *processCluster) ClientAddrs() []string { return probe.ClientAddrs(p.Servers) }

func (p *processCluster) Ready(ctx context.Context, i int) error {
	return probe.Ready(ctx, p.nodes[i].Addrs)
}

// networkFaults returns the network faults of node i.
func (p *processCluster) networkFaults(i int) (s seam.Settings) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.blockedLinks {
		switch i {
		case l.From:
			s.BlockOutbound = append(s.BlockOutbound, p.nodes[l.To].Peer, p.nodes[l.To].Gossip)
		case l.To:
			s.BlockInbound = append(s.BlockInbound, p.nodes[l.From].Peer, p.nodes[l.From].Gossip)
		}
	}
	return s
}

func (p *processCluster) sendSettings(i int) error {
	return p.nodes[i].applySettings(func() seam.Settings { return p.networkFaults(i) })
}

func (p *processCluster) Start(i int) error { return p.nodes[i].start(p.networkFaults(i)) }
func (p *processCluster) Pause(i int) error { return p.nodes[i].setPaused(true) }

func (p *processCluster) Kill(i int) error {
	if !p.Running(i) {
		return errNotRunning
	}
	p.nodes[i].Kill()
	return nil
}

func (p *processCluster) Resume(i int) error {
	if !p.Running(i) {
		return nil
	}
	return p.nodes[i].setPaused(false)
}

func (p *processCluster) SetBlockedLinks(cut map[Link]bool) error {
	p.mu.Lock()
	p.blockedLinks = cut
	p.mu.Unlock()
	var running sync.WaitGroup
	errs := make([]error, len(p.nodes))
	for i := range p.nodes {
		running.Go(func() { errs[i] = p.sendSettings(i) })
	}
	running.Wait()
	return errors.Join(errs...)
}

func (p *processCluster) SetDiskFaults(i int, d seam.DiskFaults) error {
	p.nodes[i].setDisk(d)
	return p.sendSettings(i)
}

func (p *processCluster) SetConnected(int, bool) error { return errUnsupported }

func (p *processCluster) UnexpectedExits() (all []string) {
	for _, v := range p.nodes {
		all = append(all, v.failures()...)
	}
	return all
}

func (p *processCluster) Terminate(limit time.Duration) error { return spawn.StopAll(p.Servers, limit) }

func (p *processCluster) Close() error {
	for _, v := range p.nodes {
		v.Kill()
	}
	return nil
}
