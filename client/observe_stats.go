package client

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/grpc/connectivity"
)

// Stats holds a Client's cumulative metrics since [Open] and its current view of the nodes. In
// JSON, durations are encoded as nanoseconds.
type Stats struct {
	// Calls has an entry for each operation that the Client has performed: "get", "put", "set",
	// "delete", "batch get", "batch put", "batch set", "query" and "scan". All remaining calls, such
	// as those that manage the cluster and its buckets, are counted as "other". An Update counts as
	// its underlying reads and writes, a BatchDelete or conditional batch as one write per key, and
	// a query or scan as one call per page.
	Calls map[string]CallStats `json:"calls"`
	// InFlight is the total number of calls in flight.
	InFlight int `json:"in_flight"`
	// Retries is the number of attempts beyond the first of each call.
	Retries uint64 `json:"retries"`
	// Hedges is the number of gets that were also sent to a second node because the first was slow.
	Hedges uint64 `json:"hedges"`
	// HedgesWon is the number of hedged gets in which the second node responded first.
	HedgesWon uint64 `json:"hedges_won"`
	// Compared is the number of client-coordinated reads, in which the Client queried the owners
	// and compared their responses itself.
	Compared uint64 `json:"compared"`
	// Connections is the number of nodes with an open connection.
	Connections int `json:"connections"`
	// Sessions is the number of connections with an open KV.Session gRPC stream, which multiplexes
	// single-item calls.
	Sessions int `json:"sessions"`
	// Nodes lists all known nodes, sorted by address. An address passed to [Open] has its own entry
	// if the node advertises a different one.
	Nodes []NodeStats `json:"nodes"`
}

// CallStats holds the metrics for one operation.
type CallStats struct {
	// InFlight is the number of calls in flight.
	InFlight int `json:"in_flight"`
	// Outcomes counts the completed calls by outcome, omitting outcomes that have not occurred.
	// Each call is counted once, under the first outcome that applies:
	//
	//   - "ok": the call succeeded. A batch with failed items is counted under the outcome of its
	//     first failed item.
	//   - "outcome_unknown": [ErrOutcomeUnknown].
	//   - "canceled": the context was canceled.
	//   - "timeout": the deadline expired.
	//   - "overloaded": [ErrOverloaded].
	//   - "unavailable": [ErrUnavailable], [ErrQuorum] or [ErrConnect].
	//   - "failed": any other error, usually an invalid request.
	Outcomes map[string]uint64 `json:"outcomes"`
	// Took is the total duration of all completed calls, including retries.
	Took time.Duration `json:"took_ns"`
	// Latency is a histogram of call durations, in ascending order. The bounds are the same for all
	// operations and do not change at run time.
	Latency []LatencyCount `json:"latency"`
}

// LatencyCount is one bucket of a latency histogram. The counts are not cumulative.
type LatencyCount struct {
	// UpTo is the inclusive upper bound. It is 0 in the last bucket, which is unbounded.
	UpTo time.Duration `json:"up_to_ns"`
	// Calls is the number of calls that took longer than the previous bound and at most UpTo.
	Calls uint64 `json:"calls"`
}

// NodeStats is the Client's view of one node.
type NodeStats struct {
	// Addr is the node's address, as "host:port".
	Addr string `json:"addr"`
	// Connected is true if the Client has an open connection to the node.
	Connected bool `json:"connected"`
	// Session is true if the connection has an open KV.Session gRPC stream, which multiplexes
	// single-item calls.
	Session bool `json:"session"`
	// Avoided is the reason why the Client tries other nodes first, or empty if it does not:
	//
	//   - "dead" or "suspect": the cluster reports the node in that state.
	//   - "failed": the node was recently unreachable or not accepting requests.
	//   - "slow": the node was slower than the others several times in a row. The Client probes it
	//     until it recovers.
	Avoided string `json:"avoided,omitempty"`
	// Latency is the node's typical response time for single-item calls, or 0 if unknown.
	Latency time.Duration `json:"latency_ns"`
}

// Stats returns the Client's metrics. It performs no I/O and is cheap enough to call every second.
// The result is not an atomic snapshot, so the counters may disagree slightly about calls that
// complete concurrently.
func (c *Client) Stats() Stats {
	s := Stats{
		Calls: make(map[string]CallStats), Retries: c.metrics.retries.Load(),
		Hedges: c.metrics.hedges.Load(), HedgesWon: c.metrics.hedgesWon.Load(),
		Compared: c.metrics.directReads.Load(),
		Nodes:    c.discovery.nodeStats(time.Now()),
	}
	for i, name := range statsOpNames {
		if calls := c.metrics.calls[i].stats(); calls.InFlight > 0 || len(calls.Outcomes) > 0 {
			s.Calls[name] = calls
			s.InFlight += calls.InFlight
		}
	}
	for _, n := range s.Nodes {
		if n.Connected {
			s.Connections++
		}
		if n.Session {
			s.Sessions++
		}
	}
	return s
}

func (c *callCounters) stats() CallStats {
	s := CallStats{
		InFlight: int(c.inFlight.Load()), Outcomes: make(map[string]uint64), Took: time.Duration(c.totalNanos.Load()),
		Latency: make([]LatencyCount, len(c.latency)),
	}
	for i, name := range outcomeNames {
		if n := c.outcomes[i].Load(); n > 0 {
			s.Outcomes[name] = n
		}
	}
	for i := range c.latency {
		s.Latency[i].Calls = c.latency[i].Load()
		if i < len(latencyBounds) {
			s.Latency[i].UpTo = latencyBounds[i]
		}
	}
	return s
}

// nodeStats returns the statistics for all ring nodes and seed addresses.
func (d *discovery) nodeStats(now time.Time) []NodeStats {
	t := d.topology.Load()
	ranks := make(map[string]livenessRank, len(t.nodes))
	for _, row := range t.nodes {
		ranks[row.addr] = row.liveness
	}
	endpoints := d.pool.allEndpoints()
	nodes := make([]NodeStats, 0, len(ranks)+len(d.seeds))
	for addr := range d.addresses(t) {
		n := NodeStats{Addr: addr}
		if e := endpoints[addr]; e != nil {
			n = e.stats()
		}
		switch ranks[addr] { // a seed address that is not in the ring defaults to rankAlive
		case rankDead:
			n.Avoided = "dead"
		case rankSuspect:
			n.Avoided = cmp.Or(n.Avoided, "suspect")
		}
		nodes = append(nodes, n)
	}
	slices.SortFunc(nodes, func(a, b NodeStats) int { return cmp.Compare(a.Addr, b.Addr) })
	return nodes
}

func (e *endpoint) stats() NodeStats {
	n := NodeStats{Addr: e.addr, Connected: e.conn == nil || e.conn.GetState() == connectivity.Ready}
	n.Session = n.Connected && e.mux.hasStream()
	e.mu.Lock()
	defer e.mu.Unlock()
	n.Latency = e.outlier.latency
	switch {
	case e.hasFailed():
		n.Avoided = "failed"
	case e.outlier.ejected:
		n.Avoided = "slow"
	}
	return n
}
