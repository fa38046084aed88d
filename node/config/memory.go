package config

import (
	"log/slog"

	"github.com/starling-db/starling/internal/transport"
)

// MemoryBudget holds the byte bounds of a node's queues and buffers. Config.MemoryBudget derives
// them from a memory limit.
//
// No bound can cause a deadlock, within a node or between nodes, because requests wait in one order:
// Receiving, LargeRequests, Forwarded, PeerReplies, RecordLoads. The other bounds reject instead
// of waiting.
type MemoryBudget struct {
	// Limit is the hard limit on the memory of the process, and GoLimit is the soft limit for the Go
	// runtime. Both are 0 if the process has no limit.
	Limit, GoLimit Bytes
	// Shortfall is the memory that is missing below GoLimit to fill the caches and memtables, and to
	// serve a value of the maximum size as well.
	Shortfall Bytes

	// LargeRequests bounds the memory quotas of client requests that read or write more than 1 MiB.
	// Receiving bounds the large requests that are being received or are waiting for their quota.
	LargeRequests, Receiving Bytes
	// StreamWindow is the flow control window of a client's stream, and thus the memory that a request
	// uses while it waits to be received.
	StreamWindow Bytes
	// SessionReplies bounds the unsent replies of all sessions. Without it, a client could multiply the
	// per-session limit by opening many sessions and reading from none.
	SessionReplies Bytes
	// PeerRequests bounds the requests that the node serves for all peers. PeerQueue bounds the
	// requests to one peer, and PeerReplies bounds the unsent replies to one peer. Under a memory limit,
	// PeerReplies also bounds the large items that are being read for all peers.
	PeerRequests, PeerQueue, PeerReplies Bytes

	// The remaining bounds exist only under a memory limit, and are 0 otherwise.

	// WaitingRequests bounds the number of large requests that are waiting to be received.
	WaitingRequests int
	// SmallRequests bounds the total size of the values in requests that need no memory quota.
	SmallRequests Bytes
	// Forwarded bounds the memory quotas of large writes that other nodes have forwarded.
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
	// minStreamWindow is the smallest window that gRPC accepts.
	minStreamWindow Bytes = 64 << 10
	// minWaitingRequests is the number of waiting requests for which the stream window is sized.
	minWaitingRequests = 128
)

// MemoryBudget returns the bounds for a node whose process may use limit bytes. A limit of 0 means
// none, and a limit never raises a bound. The cache sizes must not be AutoSize; see SizeCaches.
// MemoryBudget performs no I/O.
//
// A fifth of the limit is left to the kernel (socket buffers and dirty pages count toward a cgroup's
// limit) and to allocations that outpace the garbage collector. The caches and memtables come next.
// The bounds divide the remainder, in 32 shares.
func (c Config) MemoryBudget(limit Bytes) MemoryBudget {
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
	b.Limit, b.GoLimit = limit, limit-limit/5
	available := b.GoLimit - c.CacheBytes - c.ItemCacheBytes - c.heapWithoutCaches()
	b.Shortfall = max(0, max(minRequestMemory, copiesPerLargeWrite*c.MaxValueBytes)-available)
	share := floorMiB(max(available, minRequestMemory) / 32)
	// The largest item must fit beside small messages, or it could never be replicated under load.
	largestMessage := c.MaxStateBytes + 1<<20

	b.LargeRequests = min(b.LargeRequests, 8*share)
	b.Receiving = min(b.Receiving, 4*share)
	b.StreamWindow = min(b.StreamWindow, max(2*share/minWaitingRequests, minStreamWindow))
	b.WaitingRequests = int(min(2*share/b.StreamWindow, 1<<20))
	b.SmallRequests = share
	b.SessionReplies = min(b.SessionReplies, share)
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
