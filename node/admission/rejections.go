package admission

import (
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/node/telemetry"
)

// rejectReason identifies the limit that caused a connection to be closed.
type rejectReason int

const (
	rejectPortLimit      rejectReason = iota // too many connections on the port
	rejectAddressLimit                       // too many connections from one address
	rejectHandshakeLimit                     // too many TLS handshakes, or one was too slow
	numRejectReasons
)

var rejectReasonNames = [numRejectReasons]string{"port", "address", "handshake"}

// rejectionLogInterval is the minimum time between log messages about a port's rejections.
const rejectionLogInterval = 10 * time.Second

// RejectionCounter counts and logs the connections that a port closed because of a limit.
type RejectionCounter struct {
	port          string // name of the port, for logs and metric labels
	log           *slog.Logger
	countByReason [numRejectReasons]atomic.Uint64
	logLimiter    rate.Sometimes
}

// NewRejectionCounter returns a counter for the named port.
func NewRejectionCounter(port string, log *slog.Logger) *RejectionCounter {
	return &RejectionCounter{port: port, log: log, logLimiter: rate.Sometimes{Interval: rejectionLogInterval}}
}

// record counts one rejected connection. from is nil if the remote address is unknown.
func (r *RejectionCounter) record(reason rejectReason, from net.Addr) {
	closed := r.countByReason[reason].Add(1)
	r.logLimiter.Do(func() {
		args := []any{"port", r.port, "limit", rejectReasonNames[reason], "closed_so_far", closed}
		if from != nil {
			args = append(args, "from", from.String())
		}
		r.log.Warn("closed a connection because a connection limit was reached", args...)
	})
}

// Stats returns the number of closed connections for each limit.
func (r *RejectionCounter) Stats() (out []telemetry.RejectedConnections) {
	for reason, name := range rejectReasonNames {
		out = append(out, telemetry.RejectedConnections{Port: r.port, Reason: name,
			Connections: r.countByReason[reason].Load()})
	}
	return out
}

// Limits on concurrent TLS handshakes for ports open to unauthenticated clients. In addition, gRPC
// and the HTTP server time out each handshake after five seconds.
const (
	maxHandshakes        = 64
	handshakeSlotTimeout = time.Second // how long a handshake may wait to start
)

// HandshakeLimiter returns the TLS handshake limits of the port, which report rejections to r.
func (r *RejectionCounter) HandshakeLimiter() *tlsconn.HandshakeLimiter {
	return tlsconn.NewHandshakeLimiter(maxHandshakes, handshakeSlotTimeout,
		func() { r.record(rejectHandshakeLimit, nil) })
}
