package replag

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// maxAnswerAge is how long after its request an answer is awaited and used.
const maxAnswerAge = 5 * time.Second

// members is the view of the other nodes that a collector needs.
type members interface {
	Alive(ring.NodeID) bool
	Name(ring.NodeID) string
}

// collector keeps the latest answer of each peer. Among hundreds of nodes, some answer is always late, so
// a poll must be able to use an earlier one.
type collector struct {
	members members
	// ask returns a peer's report, which is nil if the peer does not track its writes.
	ask      func(context.Context, ring.NodeID) (*peerpb.DeliveryReport, error)
	requests sync.WaitGroup // at most one goroutine per peer

	mu    sync.Mutex
	peers map[ring.NodeID]*polledPeer
}

type polledPeer struct {
	latest   answer // zero if the peer has never answered
	inFlight bool
}

func newCollector(m members, ask func(context.Context, ring.NodeID) (*peerpb.DeliveryReport, error)) *collector {
	return &collector{members: m, ask: ask, peers: make(map[ring.NodeID]*polledPeer)}
}

// collect asks the peers, and waits for up to pollInterval. It returns the latest answers, and the sorted
// names of the peers that are down or have no recent answer. Slower requests continue until ctx is done.
func (c *collector) collect(ctx context.Context, ids []ring.NodeID) (answers []answer, silent []string) {
	finished := make(chan struct{}, len(ids))
	timeout := time.NewTimer(pollInterval)
	defer timeout.Stop()
	for pending := c.startRequests(ctx, ids, finished); pending > 0; pending-- {
		select {
		case <-finished:
		case <-timeout.C:
			return c.recentAnswers(ids)
		}
	}
	return c.recentAnswers(ids)
}

// startRequests asks the live peers that have no request in flight, and returns their number.
func (c *collector) startRequests(ctx context.Context, ids []ring.NodeID, finished chan<- struct{}) (started int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.peers) > len(ids) {
		maps.DeleteFunc(c.peers, func(id ring.NodeID, _ *polledPeer) bool { return !slices.Contains(ids, id) })
	}
	for _, id := range ids {
		p := c.peers[id]
		if p == nil {
			p = new(polledPeer)
			c.peers[id] = p
		}
		if p.inFlight || !c.members.Alive(id) {
			continue
		}
		p.inFlight = true
		started++
		c.requests.Go(func() {
			c.request(ctx, id, p)
			finished <- struct{}{}
		})
	}
	return started
}

func (c *collector) request(ctx context.Context, id ring.NodeID, p *polledPeer) {
	ctx, cancel := context.WithTimeout(ctx, maxAnswerAge)
	defer cancel()
	a := answer{id: id, name: c.members.Name(id), asked: time.Now()}
	report, err := c.ask(ctx, id)
	a.report, a.received = report, time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	p.inFlight = false
	if err != nil {
		p.latest.hasFailedSince = true
		return
	}
	p.latest = a
}

func (c *collector) recentAnswers(ids []ring.NodeID) (answers []answer, silent []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		a := c.peers[id].latest
		if a.asked.IsZero() || time.Since(a.asked) > maxAnswerAge || !c.members.Alive(id) {
			silent = append(silent, c.members.Name(id))
		} else {
			answers = append(answers, a)
		}
	}
	slices.Sort(silent)
	return answers, silent
}
