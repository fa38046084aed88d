package config

import (
	"log/slog"

	"github.com/starling-db/starling/internal/transport"
)

// MemoryBudget holds the byte bounds of a node's queues and buffers. Config.MemoryBudget derives
// them from a memory limit.
//
// Waiting for memory cannot deadlock, within a node or between nodes. Only five of the bounds make
// a request wait, and every request acquires them in the same order: Receiving, LargeRequests,
// Forwarded, PeerReplies, RecordLoads. The other bounds reject the request instead.
type MemoryBudget struct {
	// Limit is the hard limit on the memory of the process, and GoLimit is the soft limit for the Go
	// runtime and Pebble together. Both are 0 if the process has no limit.
	Limit, GoLimit Bytes
	// Shortfall is the amount by which the required memory exceeds GoLimit. The node requires
	// memory for full caches and memtables and for MerkleLeaves, plus one write of the maximum size.
	Shortfall Bytes
	// MerkleLeaves is the memory that is set aside for the leaves of the Merkle trees.
	MerkleLeaves Bytes

	// LargeRequests bounds the memory quotas of client requests that read or write more than 1 MiB.
	// Receiving bounds the large requests that are being received or are waiting for their quota.
	LargeRequests, Receiving Bytes
	// StreamWindow is the flow control window of a client's stream, and thus the memory that a request
	// uses while it waits to be received.
	StreamWindow Bytes
	// SessionReplies bounds the unsent replies of all KV.Session streams, on which clients
	// multiplex their calls. Without it, a client could multiply the per-stream limit by opening
	// many streams and reading from none.
	SessionReplies Bytes
	// PeerRequests bounds the requests that the node serves for all peers. Under a memory limit,
	// forwarded writes that wait for a quota may use half of PeerRequests.
	PeerRequests Bytes
	// PeerQueue bounds the queued and in-flight requests on each peer connection.
	PeerQueue Bytes
	// PeerReplies bounds the unsent replies on each peer connection. Under a memory limit, a
	// separate pool of size PeerReplies bounds the large items that are being read for all peers.
	PeerReplies Bytes

	// The remaining bounds exist only under a memory limit, and are 0 otherwise.

	// WaitingRequests bounds the number of large requests that are waiting to be received.
	WaitingRequests int
	// SmallRequests bounds the total size of the values in client requests of up to 1 MiB, which
	// LargeRequests does not cover.
	SmallRequests Bytes
	// Forwarded bounds the memory quotas of large writes that other nodes have forwarded. A
	// separate pool of this size, which is acquired next, bounds the items that transactions are
	// locking or unlocking.
	Forwarded Bytes
	// RecordLoads bounds the large records that are being read from disk.
	RecordLoads Bytes
}

const (
	// minRequestMemory keeps a node usable if its caches leave no memory for requests.
	minRequestMemory Bytes = 64 << 20
	// copiesPerLargeWrite estimates the copies of a value that exist while one write is received,
	// stored and replicated.
	copiesPerLargeWrite = 8

	// The following minimums keep a low limit from slowing or rejecting ordinary traffic.
	minStreamWindow       Bytes = 256 << 10
	minWaitingRequests          = 64
	minSmallRequestMemory Bytes = 8 << 20
	minSessionReplyMemory Bytes = 48 << 20 // more than the 32 MiB that one KV.Session stream may queue
)

// MemoryBudget returns the bounds for a node whose process may use limit bytes. A limit of 0 means
// none, and a limit never raises a bound. The cache sizes must not be AutoSize; see SizeCaches.
// MemoryBudget performs no I/O.
//
// A fifth of the limit is left to the kernel (socket buffers and dirty pages count toward a
// cgroup's limit) and to allocations that outpace the garbage collector. The caches and memtables
// are subtracted next. The remainder is divided into 32 equal shares, and each bound gets a fixed
// number of them. Some bounds also have a minimum, so the total can exceed the remainder.
//
// The budget is an estimate that relies on the bounds not all being reached at once. It counts
// PeerQueue and PeerReplies for only one connection. It does not count large items that are being
// read or held for peers or locked by transactions, writes that are buffered for relaying within a
// datacenter, or the HTTP API's memory pools (which together are as large as Receiving).
func (c Config) MemoryBudget(limit Bytes) MemoryBudget { return c.MemoryBudgetWithLeaves(limit, 0, 0) }

// MemoryBudgetWithLeaves is like MemoryBudget, but also subtracts the memory of the node's Merkle leaves.
// Their size at startup lowers all bounds. A running node can lower only LargeRequests, Receiving and
// Forwarded, so these bounds alone make up for later growth.
func (c Config) MemoryBudgetWithLeaves(limit, atStartup, current Bytes) MemoryBudget {
	const adjustableShares = 8 + 4 + 2
	b, now := c.divideMemory(limit, atStartup), c.divideMemory(limit, current)
	lowered := c.divideMemory(limit, atStartup+max(current-atStartup, 0)*32/adjustableShares)
	b.LargeRequests, b.Receiving, b.Forwarded = lowered.LargeRequests, lowered.Receiving, lowered.Forwarded
	b.Shortfall, b.MerkleLeaves = now.Shortfall, now.MerkleLeaves
	return b
}

func (c Config) divideMemory(limit, leaves Bytes) MemoryBudget {
	peers := transport.DefaultLimits
	b := MemoryBudget{
		LargeRequests: c.MaxInFlightBytes, Receiving: c.MaxInFlightBytes,
		StreamWindow: 4 << 20, SessionReplies: 256 << 20,
		PeerRequests: Bytes(peers.ServerBytes), PeerQueue: Bytes(peers.QueueBytes),
		PeerReplies: Bytes(peers.QueuedReplyBytes),
	}
	if limit <= 0 {
		return b
	}
	b.Limit, b.GoLimit, b.MerkleLeaves = limit, limit-limit/5, leaves
	available := b.GoLimit - c.CacheBytes - c.ItemCacheBytes - c.heapWithoutCaches() - leaves
	b.Shortfall = max(0, max(minRequestMemory, copiesPerLargeWrite*c.MaxValueBytes)-available)
	share := floorMiB(max(available, minRequestMemory) / 32)
	// Each peer bound must hold the largest item plus 1 MiB of other messages. Otherwise that item
	// could never be replicated under load.
	largestMessage := c.MaxStateBytes + 1<<20

	b.LargeRequests = min(b.LargeRequests, 8*share)
	b.Receiving = min(b.Receiving, 4*share)
	// A small flow control window limits a stream's throughput, so the window grows quickly with
	// the memory (share/16) until it reaches 1 MiB. Beyond 1 MiB, it grows more slowly (share/64).
	b.StreamWindow = min(b.StreamWindow, max(share/64, min(share/16, 1<<20), minStreamWindow))
	b.WaitingRequests = int(min(max(2*share/b.StreamWindow, minWaitingRequests), 1<<20))
	b.SmallRequests = max(share, minSmallRequestMemory)
	b.SessionReplies = min(b.SessionReplies, max(share, minSessionReplyMemory))
	b.Forwarded = 2 * share
	b.RecordLoads = 2 * share
	b.PeerRequests = min(b.PeerRequests, max(5*share, largestMessage))
	b.PeerQueue = min(b.PeerQueue, max(4*share, largestMessage))
	b.PeerReplies = min(b.PeerReplies, max(3*share, largestMessage))
	return b
}

// LogValue implements slog.LogValuer.
func (b MemoryBudget) LogValue() slog.Value {
	size := func(key string, n Bytes) slog.Attr { return slog.String(key, n.String()) }
	return slog.GroupValue(
		size("large_requests", b.LargeRequests), size("receiving", b.Receiving),
		slog.Int("waiting_requests", b.WaitingRequests), size("stream_window", b.StreamWindow),
		size("small_requests", b.SmallRequests), size("session_replies", b.SessionReplies),
		size("forwarded", b.Forwarded), size("record_loads", b.RecordLoads),
		size("peer_requests", b.PeerRequests), size("peer_queue", b.PeerQueue), size("peer_replies", b.PeerReplies),
	)
}
