package membership

import (
	"context"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// In each rejoin round, this node tries to contact the known peers that are not alive. The
	// interval between rounds doubles from minRejoinInterval to maxRejoinInterval, with 50% jitter.
	// While no peer is alive, the interval is capped at isolatedRejoinInterval.
	minRejoinInterval      = 250 * time.Millisecond
	maxRejoinInterval      = 10 * time.Second
	isolatedRejoinInterval = 2 * time.Second
	// rejoinConcurrency limits concurrent join attempts, and maxRejoinTargets the attempts per
	// round.
	rejoinConcurrency = 4
	maxRejoinTargets  = 32
	// If peers still know this node by a previous address, the node announces its new address to
	// addrAnnounceFanout live peers per round. It does so for maxAddrAnnounceRounds rounds, at most
	// addrAnnounceInterval apart. That gives the peers time to declare the previous address dead.
	addrAnnounceFanout    = 3
	maxAddrAnnounceRounds = 8
	addrAnnounceInterval  = time.Second
)

// rejoinLoop periodically contacts missing peers until ctx is done. memberlist forgets dead nodes,
// so without it the two sides of a long network partition would never reconnect.
func (m *Membership) rejoinLoop(ctx context.Context) {
	pause := minRejoinInterval
	for {
		m.rejoinOnce(ctx)
		restart, ok := m.waitForNextRejoin(ctx, m.jitter(pause))
		if !ok {
			return
		}
		if restart {
			pause = minRejoinInterval
			continue
		}
		limit := maxRejoinInterval
		if len(m.aliveAddrs()) == 0 {
			limit = min(limit, isolatedRejoinInterval)
		}
		pause = min(2*pause, limit)
	}
}

// TriggerRejoin makes the node contact its missing peers soon, and resets the backoff between such
// attempts. It is called when the node learns of new peers or loses one. It does not block.
func (m *Membership) TriggerRejoin() {
	workers.Notify(m.rejoinTrigger) // coalesces with a pending trigger
}

// waitForNextRejoin sleeps for d, or less after an address conflict or TriggerRejoin. restart
// reports whether to reset the backoff. ok is false if ctx is done.
func (m *Membership) waitForNextRejoin(ctx context.Context, d time.Duration) (restart, ok bool) {
	if m.addrAnnounceRoundsLeft.Load() > 0 {
		d = min(d, addrAnnounceInterval)
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false, false
	case <-timer.C:
		return false, true
	case <-m.rejoinTrigger:
		return true, workers.Sleep(ctx, min(d, m.jitter(minRejoinInterval)))
	case <-m.addrConflictCh:
	}
	// Sleep even after a conflict, to avoid a busy loop: if two nodes run on copies of one data
	// directory, conflicts recur until one of them is stopped.
	return false, workers.Sleep(ctx, min(d, addrAnnounceInterval))
}

// jitter scales pause by a random factor in [0.5, 1.5], so that nodes that start together do not
// rejoin in lockstep.
func (m *Membership) jitter(pause time.Duration) time.Duration {
	return pause/2 + time.Duration(m.opts.Rand.Int64N(int64(pause)+1))
}

// rejoinOnce runs one rejoin round, contacting missing peers in random order.
func (m *Membership) rejoinOnce(ctx context.Context) {
	seeds := m.resolveAll(ctx, m.opts.Seeds)
	if m.Seeds() == nil { // an attempt can take until its timeout
		m.publishSeeds(seeds, nil, nil)
	}
	targets := m.missingPeerAddrs(append(seeds, m.resolveAll(ctx, m.opts.Roster.StoredGossipAddrs())...))
	if m.addrAnnounceRoundsLeft.Load() > 0 {
		m.addrAnnounceRoundsLeft.Add(-1)
		alive := m.aliveAddrs()
		m.opts.Rand.Shuffle(len(alive), func(i, j int) { alive[i], alive[j] = alive[j], alive[i] })
		targets = append(alive[:min(addrAnnounceFanout, len(alive))], targets...)
	}
	targets = targets[:min(maxRejoinTargets, len(targets))]
	if m.readyAnnouncePending.Load() && m.publishedReady() {
		m.readyAnnouncePending.Store(false)
		targets = append(m.aliveAddrs(), targets...)
	}
	slots := make(chan struct{}, rejoinConcurrency)
	var wg sync.WaitGroup
	errs := make([]error, len(targets))
	defer func() {
		wg.Wait()
		m.publishSeeds(seeds, targets, errs)
	}()
	for i, addr := range targets {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		wg.Go(func() {
			defer func() { <-slots }()
			var n int
			if n, errs[i] = m.list.Join([]string{addr}); n > 0 {
				m.numRejoins.Add(1)
			}
		})
	}
}

// missingPeerAddrs returns the known addresses that have no live node, in random order.
func (m *Membership) missingPeerAddrs(known []resolvedAddr) []string {
	skip := map[string]bool{m.addr: true}
	for _, addr := range m.aliveAddrs() {
		skip[addr] = true
	}
	var found []string
	add := func(addr string) {
		if !skip[addr] {
			skip[addr] = true
			found = append(found, addr)
		}
	}
	for _, r := range known {
		for _, addr := range r.addrs {
			add(addr)
		}
	}
	for _, n := range m.Nodes() {
		if n.State == Dead {
			add(n.Addr)
		}
	}
	m.opts.Rand.Shuffle(len(found), func(i, j int) { found[i], found[j] = found[j], found[i] })
	return found
}

// resolvedAddr is a gossip address with the result of its lookup.
type resolvedAddr struct {
	addr  string
	addrs []string // as IP:port
	err   error
}

func (m *Membership) resolveAll(ctx context.Context, addrs []string) []resolvedAddr {
	all := make([]resolvedAddr, len(addrs))
	for i, addr := range addrs {
		all[i].addr = addr
		all[i].addrs, all[i].err = m.resolve(ctx, addr)
	}
	return all
}

// resolve expands host:port to one address per IP of the host, because one DNS name may cover all
// nodes.
func (m *Membership) resolve(ctx context.Context, addr string) ([]string, error) {
	host, port, err := parseHostPort(addr)
	if err != nil {
		retrylog.Warn(m.opts.Logger, "gossip: failed to resolve a peer address", "addr", addr, "error", err)
		return nil, err
	}
	if net.ParseIP(host) != nil {
		return []string{addr}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, streamTimeout)
	defer cancel()
	ips, err := lookupHost(ctx, host)
	if err != nil {
		m.opts.Logger.Debug("gossip: failed to resolve a peer address", "addr", addr, "error", err)
		return nil, err
	}
	all := make([]string, len(ips))
	for i, ip := range ips {
		all[i] = net.JoinHostPort(ip.Unmap().String(), strconv.Itoa(port))
	}
	return all, nil
}

// aliveAddrs returns the addresses of the peers that take part in gossip.
func (m *Membership) aliveAddrs() []string {
	var alive []string
	for _, n := range m.Nodes() {
		if n.State == Alive || n.TooOld {
			alive = append(alive, n.Addr)
		}
	}
	return alive
}
