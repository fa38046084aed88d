//go:build unix

package chaos

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/spawn"
	"github.com/starling-db/starling/test/chaos/seam"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/proctest"
)

// processes is a Cluster of test/chaos/victim processes on loopback.
type processes struct {
	*spawn.Cluster
	nodes []*victim

	mu  sync.Mutex
	cut map[Link]bool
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
	p := &processes{Cluster: all, cut: map[Link]bool{}}
	for _, s := range all.Servers {
		p.nodes = append(p.nodes, newVictim(s))
	}
	for i := range nodes {
		if err := p.Start(i); err != nil {
			return nil, errors.Join(err, p.Close())
		}
	}
	return p, nil
}

func (p *processes) Size() int { return len(p.nodes) }

func (p *processes) Kinds() []Kind {
	return []Kind{Kill, Pause, Cut, OneWay, SyncError, SyncDelay, DiskFull, RestartAll}
}

func (p *processes) Skipped() []string { return nil }

func (p *processes) DataDir(i int) string { return p.nodes[i].Dir }

func (p *processes) Data(i int) (string, error) { return p.DataDir(i), nil }

func (p *processes) Running(i int) bool { return p.nodes[i].Running() }

func (p *processes) ClientAddrs() []string { return probe.ClientAddrs(p.Servers) }

func (p *processes) Ready(ctx context.Context, i int) error {
	return probe.Ready(ctx, p.nodes[i].Addrs)
}

// settings returns the network faults of node i.
func (p *processes) settings(i int) (s seam.Settings) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.cut {
		switch i {
		case l.From:
			s.Out = append(s.Out, p.nodes[l.To].Peer, p.nodes[l.To].Gossip)
		case l.To:
			s.In = append(s.In, p.nodes[l.From].Peer, p.nodes[l.From].Gossip)
		}
	}
	return s
}

func (p *processes) sendSettings(i int) error {
	return p.nodes[i].set(func() seam.Settings { return p.settings(i) })
}

func (p *processes) Start(i int) error { return p.nodes[i].start(p.settings(i)) }
func (p *processes) Pause(i int) error { return p.nodes[i].pause(true) }

func (p *processes) Kill(i int) error {
	if !p.Running(i) {
		return errNotRunning
	}
	p.nodes[i].Kill()
	return nil
}

func (p *processes) Resume(i int) error {
	if !p.Running(i) {
		return nil
	}
	return p.nodes[i].pause(false)
}

func (p *processes) SetLinks(cut map[Link]bool) error {
	p.mu.Lock()
	p.cut = cut
	p.mu.Unlock()
	var running sync.WaitGroup
	errs := make([]error, len(p.nodes))
	for i := range p.nodes {
		running.Go(func() { errs[i] = p.sendSettings(i) })
	}
	running.Wait()
	return errors.Join(errs...)
}

func (p *processes) SetDisk(i int, d seam.Disk) error {
	p.nodes[i].setDisk(d)
	return p.sendSettings(i)
}

func (p *processes) SetPlugged(int, bool) error { return errUnsupported }

func (p *processes) Faults() (all []string) {
	for _, v := range p.nodes {
		all = append(all, v.failures()...)
	}
	return all
}

func (p *processes) Terminate(limit time.Duration) error { return spawn.StopAll(p.Servers, limit) }

func (p *processes) Close() error {
	for _, v := range p.nodes {
		v.Kill()
	}
	return nil
}
