package heartbeat

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/ring"
)

const (
	// linkWindow is the number of pings, about a minute's worth, from which a link's quality is computed.
	// A link with fewer is neither lossy nor slow.
	linkWindow = 30
	// minSampleGap keeps a burst of pings from filling the window.
	minSampleGap = time.Second
	// minFailures is the number of consecutive failed pings that make a link silent.
	minFailures = 3
	// retransmissionDelay is TCP's minimum retransmission timeout on Linux. A lost packet does not fail
	// a ping, but delays it by about this much or more.
	retransmissionDelay = 200 * time.Millisecond
	// A link is lossy if its loss is at least minLoss, and lossFactor times that of the other links. The
	// comparison keeps an overloaded observer from blaming its peers.
	minLoss, lossFactor = 0.15, 4
	// A link is slow if its round trip exceeds that to the other nodes of the same datacenter both by
	// slowFactor and by slowMargin.
	slowFactor, slowMargin = 2, 50 * time.Millisecond

	failedPing time.Duration = -1
)

// LinkQuality describes what is wrong with the link to a peer. It is zero for a healthy link.
type LinkQuality struct {
	// Silent is how long all pings have been failing.
	Silent time.Duration
	// Loss is the fraction of the recent pings that failed or were delayed, if the link is lossy.
	Loss float64
	// RoundTrip and MinRoundTrip are the median and the shortest recent ping time, if the link is slow.
	RoundTrip, MinRoundTrip time.Duration
}

// linkHistory holds the recent pings of one process of a peer.
type linkHistory struct {
	process      uint64
	samples      []time.Duration // oldest first; failedPing stands for a run of failures
	lastSample   time.Time
	failures     int // consecutive
	failingSince time.Time
}

// record adds a ping. took is failedPing if it failed.
func (h *linkHistory) record(now time.Time, took time.Duration, process uint64) {
	if took == failedPing {
		h.failures++
		if h.failures > 1 {
			return // an outage counts as one loss, so that a link is not lossy after it has healed
		}
		h.failingSince = now
	} else {
		if process != h.process {
			*h = linkHistory{process: process}
		}
		h.failures = 0
	}
	if now.Sub(h.lastSample) < minSampleGap {
		return
	}
	if len(h.samples) == linkWindow {
		h.samples = slices.Delete(h.samples, 0, 1)
	}
	h.samples, h.lastSample = append(h.samples, took), now
}

// measure returns the link's statistics, whether they are unusual or not. RoundTrip, MinRoundTrip and
// Loss are valid only if complete is true.
func (h *linkHistory) measure(now time.Time) (q LinkQuality, complete bool) {
	if h.failures >= minFailures {
		return LinkQuality{Silent: now.Sub(h.failingSince)}, false
	}
	answered := slices.DeleteFunc(slices.Clone(h.samples), func(d time.Duration) bool { return d == failedPing })
	if len(h.samples) < linkWindow || len(answered) == 0 {
		return q, false
	}
	slices.Sort(answered)
	q.MinRoundTrip, q.RoundTrip = answered[0], answered[len(answered)/2]
	// The lower quartile keeps a lasting change of the round trip from counting as loss for long.
	prompt, _ := slices.BinarySearch(answered, answered[len(answered)/4]+retransmissionDelay)
	q.Loss = float64(linkWindow-prompt) / linkWindow
	return q, true
}

// measuredLink is a link with a full window of pings.
type measuredLink struct {
	peer       ring.NodeID
	datacenter string
	LinkQuality
}

// outliers returns the links that are lossy or slow compared with the others. local is the observer's
// datacenter.
func outliers(links []measuredLink, local string) map[ring.NodeID]LinkQuality {
	roundTrips := map[string][]time.Duration{}
	var losses, localLosses []float64
	for _, l := range links {
		roundTrips[l.datacenter] = append(roundTrips[l.datacenter], l.RoundTrip)
		losses = append(losses, l.Loss)
		if l.datacenter == local {
			localLosses = append(localLosses, l.Loss)
		}
	}
	if len(localLosses) > 1 { // local links also reveal loss on the way to a whole datacenter
		losses = localLosses
	}
	slices.Sort(losses)
	for _, sorted := range roundTrips {
		slices.Sort(sorted)
	}
	out := map[ring.NodeID]LinkQuality{}
	for _, l := range links {
		var q LinkQuality
		if l.Loss >= minLoss && l.Loss >= lossFactor*lowerMedian(losses) {
			q.Loss = l.Loss
		}
		if usual := lowerMedian(roundTrips[l.datacenter]); l.RoundTrip > max(slowFactor*usual, usual+slowMargin) {
			q.RoundTrip, q.MinRoundTrip = l.RoundTrip, l.MinRoundTrip
		}
		if q != (LinkQuality{}) {
			out[l.peer] = q
		}
	}
	return out
}

func lowerMedian[T any](sorted []T) T { return sorted[(len(sorted)-1)/2] }

// linkTable holds the history of each peer that gossip considers alive.
type linkTable struct {
	mu    sync.Mutex
	peers map[ring.NodeID]*linkHistory
}

func (t *linkTable) record(id ring.NodeID, now time.Time, took time.Duration, process uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.peers == nil {
		t.peers = map[ring.NodeID]*linkHistory{}
	}
	if t.peers[id] == nil {
		t.peers[id] = &linkHistory{}
	}
	t.peers[id].record(now, took, process)
}

// onStateChange forgets a peer when it goes down and when it returns, because the pings that failed in
// between say nothing about the link.
func (t *linkTable) onStateChange(c membership.StateChange) {
	down := func(s membership.State) bool { return s == membership.Dead || s == membership.Left }
	if down(c.From) || down(c.To) {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.peers, c.Node)
	}
}

// TroubledLinks returns this node's links to other members that are silent, lossy or slow.
func (p *Prober) TroubledLinks() map[ring.NodeID]LinkQuality {
	members, now := p.view.Snapshot().Members(), p.now()
	var measured []measuredLink
	var local string
	silent := map[ring.NodeID]LinkQuality{}
	p.links.mu.Lock()
	for _, m := range members {
		if m.ID == p.view.Self() {
			local = ring.Datacenter(m.Zone)
		}
		h := p.links.peers[m.ID]
		if h == nil {
			continue
		}
		if q, complete := h.measure(now); complete {
			measured = append(measured, measuredLink{m.ID, ring.Datacenter(m.Zone), q})
		} else if q.Silent > 0 {
			silent[m.ID] = q
		}
	}
	p.links.mu.Unlock()
	troubled := outliers(measured, local)
	maps.Copy(troubled, silent)
	return troubled
}

// recordLink adds the outcome of a ping to the link's history.
func (p *Prober) recordLink(id ring.NodeID, reply *peerpb.PingReply, err error, took time.Duration) {
	_, clockRejected := errors.AsType[*causal.OffsetError](err)
	_, answered := errors.AsType[*transport.PeerError](err)
	switch {
	case err == nil:
		p.links.record(id, p.now(), max(took, 0), reply.GetProcess())
	case clockRejected || answered || errors.Is(err, context.Canceled): // not the link's fault
	default:
		p.links.record(id, p.now(), failedPing, 0)
	}
}
