//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/test/chaos/seam"
	"github.com/starling-db/starling/test/probe"
)

// composeCluster is a Cluster of containers. Automatic restarts are disabled.
type composeCluster struct {
	*project
	nodes []*container
	dir   string // holds copies of the nodes' data
	// netnsErr is nil if individual links can be cut, and the reason otherwise.
	netnsErr error

	mu           sync.Mutex
	blockedLinks map[Link]bool
}

// container is the container of one node. mu serializes operations on it.
type container struct {
	id string

	mu              sync.Mutex
	stopped         bool // set if the runner stopped the container
	paused          bool
	disconnected    bool
	unexpectedExits []string
}

// StartCompose builds the image and starts the cluster of deploy/docker-compose.yml. It keeps its
// working files in dir.
func StartCompose(ctx context.Context, dir string) (_ Cluster, err error) {
	p, err := newProject(ctx, dir, "starling-chaos", `restart: "no"`)
	if err != nil {
		return nil, err
	}
	c := &composeCluster{project: p, dir: dir, blockedLinks: map[Link]bool{}}
	if err := c.buildImage(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ids, err := c.up()
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		c.nodes = append(c.nodes, &container{id: id})
	}
	c.netnsErr = c.setPacketFilter(0, nil)
	return c, nil
}

func (c *composeCluster) Size() int { return numComposeNodes }

func (c *composeCluster) SupportedFaults() []FaultKind {
	kinds := []FaultKind{Kill, Pause, Disconnect, RestartAll}
	if c.netnsErr == nil {
		kinds = append(kinds, NetworkPartition, OneWayPartition)
	}
	return kinds
}

func (c *composeCluster) UnsupportedFaults() []string {
	why := []string{"disk faults: the image runs the release binary, which cannot inject them"}
	if c.netnsErr != nil {
		why = append(why, fmt.Sprintf("per-link network partitions: %v", c.netnsErr))
	}
	return why
}

// Running reports whether node i's container is running. If "docker inspect" fails, it assumes that
// the container is running.
func (c *composeCluster) Running(i int) bool {
	state, err := docker("inspect", "-f", "{{.State.Running}}", c.nodes[i].id)
	return err != nil || state == "true"
}

func (c *composeCluster) Ready(ctx context.Context, i int) error {
	return probe.Ready(ctx, c.nodeAddrs[i])
}

func (c *composeCluster) Start(i int) error {
	n := c.nodes[i]
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.Running(i) {
		return nil
	}
	if !n.stopped {
		n.unexpectedExits = append(n.unexpectedExits,
			fmt.Sprintf("%s exited unexpectedly; log tail:\n%s", nodeName(i), containerLogTail(n.id)))
	}
	if _, err := docker("start", n.id); err != nil {
		return err
	}
	n.stopped, n.paused = false, false
	return c.applyBlockedLinks(i)
}

func (c *composeCluster) Kill(i int) error {
	n := c.nodes[i]
	n.mu.Lock()
	defer n.mu.Unlock()
	if !c.Running(i) {
		return errNotRunning
	}
	n.stopped = true
	if _, err := docker("kill", "-s", "KILL", n.id); err != nil {
		return err
	}
	n.paused = false
	_, err := docker("wait", n.id)
	return err
}

func (c *composeCluster) Pause(i int) error {
	n := c.nodes[i]
	n.mu.Lock()
	defer n.mu.Unlock()
	if !c.Running(i) {
		return errNotRunning
	}
	if _, err := docker("pause", n.id); err != nil {
		return err
	}
	n.paused = true
	return nil
}

func (c *composeCluster) Resume(i int) error {
	n := c.nodes[i]
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.paused {
		return nil
	}
	n.paused = false
	_, err := docker("unpause", n.id)
	return err
}

func (c *composeCluster) SetBlockedLinks(cut map[Link]bool) error {
	c.mu.Lock()
	c.blockedLinks = cut
	c.mu.Unlock()
	var wg sync.WaitGroup
	errs := make([]error, len(c.nodes))
	for i, n := range c.nodes {
		wg.Go(func() {
			n.mu.Lock()
			defer n.mu.Unlock()
			if c.Running(i) {
				errs[i] = c.applyBlockedLinks(i)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// applyBlockedLinks makes a running node drop packets from cut links, if filtering is available.
func (c *composeCluster) applyBlockedLinks(i int) error {
	if c.netnsErr != nil {
		return nil
	}
	c.mu.Lock()
	var from []int
	for l := range c.blockedLinks {
		if l.To == i {
			from = append(from, l.From)
		}
	}
	c.mu.Unlock()
	return c.setPacketFilter(i, from)
}

// setPacketFilter replaces a node's packet filter. It enters the node's network namespace, which requires
// root.
func (c *composeCluster) setPacketFilter(i int, from []int) error {
	pid, err := docker("inspect", "-f", "{{.State.Pid}}", c.nodes[i].id)
	if err != nil {
		return err
	}
	var rules strings.Builder
	rules.WriteString("*filter\n:INPUT ACCEPT [0:0]\n")
	for _, j := range from {
		fmt.Fprintf(&rules, "-A INPUT -s %s -j DROP\n", c.ip(j))
	}
	rules.WriteString("COMMIT\n")
	_, err = runCommand(strings.NewReader(rules.String()), nil, "nsenter", "-t", pid, "-n", "iptables-restore", "-w")
	return err
}

// FinalDataDir returns a copy, because the user may lack permission to read container volumes.
func (c *composeCluster) FinalDataDir(i int) (string, error) {
	dir := filepath.Join(c.dir, nodeName(i))
	_, err := docker("cp", c.nodes[i].id+":/data", dir)
	return dir, err
}

func (c *composeCluster) SetDiskFaults(int, seam.DiskFaults) error { return errUnsupported }

func (c *composeCluster) SetConnected(i int, plugged bool) error {
	n := c.nodes[i]
	n.mu.Lock()
	defer n.mu.Unlock()
	if plugged != n.disconnected {
		return nil
	}
	if err := c.setContainerConnected(i, n.id, plugged); err != nil {
		return err
	}
	n.disconnected = !plugged
	return nil
}

func (c *composeCluster) UnexpectedExits() (all []string) {
	for i, n := range c.nodes {
		n.mu.Lock()
		all = append(all, n.unexpectedExits...)
		n.mu.Unlock()
		bad, err := runCommand(nil, nil, "sh", "-c",
			`docker logs "$1" 2>&1 | grep -E -A 20 -m 1 '^(panic|fatal error): ' || true`, "sh", n.id)
		switch {
		case err != nil:
			all = append(all, err.Error())
		case bad != "":
			all = append(all, fmt.Sprintf("%s logged: %s", nodeName(i), bad))
		}
	}
	return all
}

func (c *composeCluster) Terminate(limit time.Duration) error {
	var wg sync.WaitGroup
	errs := make([]error, len(c.nodes))
	for i := range c.nodes {
		wg.Go(func() { errs[i] = c.terminate(i, limit) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (c *composeCluster) terminate(i int, limit time.Duration) error {
	n := c.nodes[i]
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stopped = true
	if _, err := docker("stop", "-t", fmt.Sprint(int(limit.Seconds())), n.id); err != nil {
		return err
	}
	return checkCleanExit(nodeName(i), n.id)
}

func (c *composeCluster) Close() error { return c.remove() }
