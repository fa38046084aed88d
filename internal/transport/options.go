package transport

import (
	"context"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/tlsconn"
)

// NodeID is a node's random identity.
type NodeID = [16]byte

// Peer identifies the remote node of a call.
type Peer struct {
	ID NodeID
	// Name appears in logs and errors instead of the ID. It may be empty.
	Name string
	// Addr is the host:port to dial or, for an incoming request, the connection's remote address.
	Addr string
	// ProcessID identifies the calling node's current process, and changes when that node restarts.
	// It is 0 if that node's release does not send it.
	ProcessID uint64
}

// Identity is the information that a node presents in its handshake message (Hello).
type Identity struct {
	Cluster string
	// ClusterID is 16 bytes long, or empty if the node has not joined a cluster yet.
	ClusterID []byte
	// Incarnation changes each time an operator recovers the cluster from a lost quorum. Nodes with
	// different incarnations reject each other.
	Incarnation uint64
	NodeID      NodeID
	Name        string
}

// LocalNode identifies this node to its peers.
type LocalNode interface {
	// Identity is called for every handshake and frame, so it must be cheap and safe for concurrent
	// use. A change of cluster name, ID or incarnation ends existing streams.
	Identity() Identity
}

// Clock exchanges timestamps with peers.
type Clock interface {
	// HLC returns the current hybrid logical clock timestamp, which is attached to outgoing frames.
	HLC() uint64
	// ObserveHLC is called with the timestamp of each frame received after the handshake. If it
	// fails, the frame's requests are rejected with CLOCK_OFFSET and its replies are replaced with
	// a ClockError.
	ObserveHLC(uint64) error
	// OnClockOffset is called on each handshake with the peer's wall clock minus the local one.
	OnClockOffset(node NodeID, offset time.Duration)
}

// LogPositions exchanges write-ahead log positions with peers, to detect disk rollbacks.
type LogPositions interface {
	// LocalPosition returns this node's write-ahead log position, which is attached to outgoing
	// frames.
	LocalPosition() uint64
	// OnPeerPosition is called when a peer reports a write-ahead log position that differs from its
	// previous one on the same stream. process is the peer's Options.ProcessID, which changes when
	// the peer restarts.
	OnPeerPosition(node NodeID, process, position uint64)
	// RecordedPeerLog returns the log position that this node last recorded for a peer. Each
	// handshake sends this position back to the peer. If the peer's log ends before that position,
	// the peer knows that its disk was rolled back.
	RecordedPeerLog(NodeID) *peerpb.RememberedLog
	// OnHello is called on each handshake, before the stream carries any request or reply. process
	// is the peer's process ID, and remembered is the log position that the peer recorded for this
	// node. OnHello may block briefly.
	OnHello(node NodeID, process uint64, remembered *peerpb.RememberedLog)
}

// Removals tells the nodes that a recovery has excluded about their removal. They cannot learn of it
// from the cluster metadata, because their handshakes are rejected.
type Removals interface {
	// WasRemoved reports whether the cluster has permanently removed a node.
	WasRemoved(NodeID) bool
	// OnRemovedBy is called when a peer with the same cluster ID and a higher incarnation reports
	// that this node was removed. It must not block.
	OnRemovedBy(NodeID)
}

// Releases decides which releases may be peers.
type Releases interface {
	// FeatureLevel returns the level that this node reports in its handshakes.
	FeatureLevel() uint32
	// CheckPeer returns an error if a stream with a peer must be refused. level is the peer's feature level, or 0
	// if its handshake has none. CheckPeer must not block.
	CheckPeer(node NodeID, level uint32) error
}

// TLSPolicy reports whether the peer on a connection from another machine must use TLS.
type TLSPolicy interface{ RequiresTLS(*tlsconn.Conn) bool }

// Options configure a Pool and a Server. Fields are required unless their nil behavior is
// documented.
type Options struct {
	Self         LocalNode
	Clock        Clock
	LogPositions LogPositions
	// Removals may be nil, in which case removals are neither reported nor acted on.
	Removals Removals
	// Releases may be nil, in which case all releases are accepted.
	Releases Releases
	// ProcessID identifies this process to peers, so that they can tell when the node has
	// restarted.
	ProcessID uint64
	// Processes admits one process for each node ID. A node's Pool and Server must share it.
	Processes *Processes
	// Now returns the wall clock time reported to peers.
	Now func() time.Time
	// Dial opens connections. If nil, TCP is used.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS provides TLS for connections. If nil, connections use plaintext.
	TLS *tlsconn.Layer
	// TLSPolicy applies to plaintext connections. If nil, they are all accepted.
	TLSPolicy TLSPolicy
	// Compression applies between datacenters. A node's Pool and Server should share it. If nil, all
	// frames are plain.
	Compression *Compression
	// Rand is the source of backoff jitter. It must be safe for concurrent use.
	Rand io.Reader
	// Logger logs established, lost and rejected connections.
	Logger *slog.Logger

	Limits
}

// Limits bound the transport's queues and memory use.
type Limits struct {
	// FrameBytes and FrameRequests limit the size and message count of a frame. A message larger
	// than FrameBytes gets its own frame. FrameRequests must not exceed MaxFrameItems.
	FrameBytes, FrameRequests int
	// QueueLength limits the requests queued on one connection to a peer. QueueBytes limits the
	// total size of its queued and in-flight requests.
	QueueLength, QueueBytes int
	// StreamInFlight limits the in-flight requests per stream, on both the client and the server
	// side.
	StreamInFlight int
	// ServerInFlight and ServerBytes limit the number and total size of a Server's in-flight
	// requests across all streams.
	ServerInFlight, ServerBytes int
	// QueuedReplyBytes limits the total size of a stream's queued replies. Above the limit, large
	// replies are replaced with an error: OVERLOADED for reads and OUTCOME_UNKNOWN otherwise. Half of
	// it limits the large replies that a Server holds for their callers to collect.
	QueuedReplyBytes int
}

// DefaultLimits are the limits of a node without a memory limit.
var DefaultLimits = Limits{
	FrameBytes: 1 << 20, FrameRequests: 1024,
	QueueLength: 4096, QueueBytes: 128 << 20, StreamInFlight: 4096,
	ServerInFlight: 16384, ServerBytes: 512 << 20, QueuedReplyBytes: 128 << 20,
}

const (
	// MaxMessageBytes is the maximum frame size. maxRequestOrReplyBytes, the maximum size of a
	// request or reply, leaves space for the frame's own fields.
	MaxMessageBytes        = 128 << 20
	maxRequestOrReplyBytes = MaxMessageBytes - 4<<10
	// bulkThresholdBytes is the size at or above which a request always uses the peer's separate
	// connection for bulk traffic, so that it does not delay small requests.
	bulkThresholdBytes = 256 << 10
	// defaultTimeout is the deadline of a call whose context has none.
	defaultTimeout = 10 * time.Second
	// connectTimeout is the timeout for a connection attempt, including the handshake.
	connectTimeout = 3 * time.Second
)
