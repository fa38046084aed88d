package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/internal/transport/nodehttp"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// protocolVersion is the version of the internode protocol.
	protocolVersion = 1
	// maxNameBytes limits the cluster name and the node name in a handshake message. maxAddrBytes
	// limits its address.
	maxNameBytes = 255
	maxAddrBytes = 512
	idBytes      = 16
)

// newHello builds this node's handshake message for the given peer.
func (o *Options) newHello(self Identity, to NodeID, now time.Time) *peerpb.Hello {
	h := &peerpb.Hello{
		Protocol: protocolVersion, Cluster: self.Cluster, ClusterId: self.ClusterID, Incarnation: self.Incarnation,
		NodeId: self.NodeID[:], Name: self.Name, ToNodeId: to[:], WallMs: now.UnixMilli(),
		Process: o.ProcessID, Remembered: o.LogPositions.RecordedPeerLog(to),
		PeerAddr: o.Processes.self.addr, UptimeMs: o.Processes.self.uptimeMillis(),
	}
	if o.Releases != nil {
		h.FeatureLevel = o.Releases.FeatureLevel()
	}
	return h
}

// exchangeHellos sends hello on a new stream, and returns the peer's validated answer.
func (o *Options) exchangeHellos(
	st clientStream, self Identity, peer Peer, hello *peerpb.Hello,
) (*peerpb.Hello, error) {
	// Send returns io.EOF if the stream has ended; RecvMsg then returns the actual error.
	if err := st.Send(&peerpb.Frame{Hello: hello, Hlc: o.Clock.HLC()}); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	in := incomingFrame{maxBytes: maxHelloBytes}
	if err := st.RecvMsg(&in); err != nil {
		return nil, err
	}
	h := in.frame.Hello
	_, refused := self.validateHello(h)
	if refused == nil {
		refused = o.verifyCertificate(st.Context(), h)
	}
	if refused == nil && NodeID(h.NodeId) != peer.ID {
		refused = &HelloRefusedError{
			Reason:  reasonWrongNode,
			Message: fmt.Sprintf("the peer's address now belongs to a different node (%x)", h.NodeId),
		}
	}
	if refused != nil {
		refused.Peer = peer
		return nil, refused
	}
	return h, nil
}

// logPositionTracker reports changes in a peer's write-ahead log position to Options.LogPositions.
// It is not safe for concurrent use.
type logPositionTracker struct {
	node         NodeID
	processID    uint64
	lastPosition uint64
}

func (w *logPositionTracker) observe(o *Options, position uint64) {
	if position != w.lastPosition {
		w.lastPosition = position
		o.LogPositions.OnPeerPosition(w.node, w.processID, position)
	}
}

// recordHello processes a peer's handshake message. It reports the peer's clock offset to
// Options.Clock, measured against at, the local time at which the peer is assumed to have sent h.
// It passes the fields that detect disk rollbacks to Options.LogPositions. It returns a tracker for
// the write-ahead log positions in the peer's later frames.
func (o *Options) recordHello(h *peerpb.Hello, at time.Time) logPositionTracker {
	id := NodeID(h.NodeId)
	o.Clock.OnClockOffset(id, time.UnixMilli(h.WallMs).Sub(at))
	o.LogPositions.OnHello(id, h.Process, h.Remembered)
	return logPositionTracker{node: id, processID: h.Process}
}

// sameCluster reports whether both identities have the same cluster name, ID and incarnation (which
// changes when the cluster is recovered from a lost quorum). If so, a stream opened under one
// remains valid under the other.
func (id Identity) sameCluster(o Identity) bool {
	return id.Cluster == o.Cluster && id.Incarnation == o.Incarnation && bytes.Equal(id.ClusterID, o.ClusterID)
}

// validateHello checks a peer's handshake message against this node's identity. bootstrapping is
// true if either side has no cluster ID yet, in which case only bootstrap requests are allowed.
func (id Identity) validateHello(h *peerpb.Hello) (bootstrapping bool, refused *HelloRefusedError) {
	refuse := func(reason, format string, args ...any) (bool, *HelloRefusedError) {
		return false, &HelloRefusedError{Reason: reason, Message: fmt.Sprintf(format, args...)}
	}
	wrongCluster := reasonName(pb.Reason_REASON_WRONG_CLUSTER)
	switch {
	case h == nil:
		return refuse(reasonBadHello, "the first frame has no handshake message")
	case h.Protocol != protocolVersion:
		return refuse(reasonWrongProtocol,
			"the other node uses internode protocol %d, but this node uses %d; upgrade the older node",
			h.Protocol, protocolVersion)
	case len(h.NodeId) != idBytes || NodeID(h.NodeId) == NodeID{}:
		return refuse(reasonBadHello, "the handshake message must contain a nonzero 16-byte node id")
	case len(h.ClusterId) != 0 && len(h.ClusterId) != idBytes:
		return refuse(reasonBadHello, "the handshake message has a cluster id of %d bytes, expected 16",
			len(h.ClusterId))
	case len(h.Cluster) > maxNameBytes || len(h.Name) > maxNameBytes:
		return refuse(reasonBadHello, "the handshake message contains a name longer than %d bytes", maxNameBytes)
	case len(h.PeerAddr) > maxAddrBytes:
		return refuse(reasonBadHello, "the handshake message contains an address longer than %d bytes", maxAddrBytes)
	case !bytes.Equal(h.ToNodeId, id.NodeID[:]):
		return refuse(reasonWrongNode,
			"the connection is intended for node %x, but this address now belongs to node %x", h.ToNodeId, id.NodeID)
	case h.Cluster != id.Cluster:
		return refuse(wrongCluster, "a node of cluster %q cannot connect to a node of cluster %q",
			h.Cluster, id.Cluster)
	case len(h.ClusterId) == 0 || len(id.ClusterID) == 0:
		return true, nil
	case !bytes.Equal(h.ClusterId, id.ClusterID):
		return refuse(wrongCluster,
			"two different clusters are named %q: a node with cluster id %x cannot connect to a node with cluster id %x",
			h.Cluster, h.ClusterId, id.ClusterID)
	case h.Incarnation != id.Incarnation:
		_, refused = refuse(wrongCluster,
			"one of the two nodes missed a recovery of cluster %q: the connecting node has cluster incarnation %d, but the receiving node has %d",
			h.Cluster, h.Incarnation, id.Incarnation)
		refused.senderIsOutdated = h.Incarnation < id.Incarnation
		return false, refused
	}
	return false, nil
}

// verifyCertificate rejects a peer whose name does not match its certificate, or that uses
// plaintext where TLS is required.
func (o *Options) verifyCertificate(ctx context.Context, h *peerpb.Hello) *HelloRefusedError {
	c := tlsconn.FromContext(ctx)
	if c == nil || c.UsesTLS && c.Identity.MatchesNode(h.GetName()) {
		return nil
	}
	if !c.UsesTLS {
		if !c.FromOtherMachine || o.TLSPolicy == nil || !o.TLSPolicy.RequiresTLS(c) {
			return nil
		}
		where, flag := "on other machines", "--insecure private"
		if c.FromPublicAddr {
			where, flag = "with public addresses", "--insecure on"
		}
		return &HelloRefusedError{
			Reason: reasonBadHello,
			Message: fmt.Sprintf("node %s connects from %s, and nodes %s must use TLS; start all nodes with --certs, or with %s",
				h.GetName(), nodehttp.Host(c.RemoteAddr().String()), where, flag),
		}
	}
	return &HelloRefusedError{
		Reason: reasonBadHello,
		Message: fmt.Sprintf("the node identifies itself as %q, but its certificate was issued to %q",
			h.GetName(), c.Identity.Name),
	}
}

// isBootstrapRequest reports whether r is allowed when either node has no cluster ID yet.
func isBootstrapRequest(r *peerpb.PeerRequest) bool {
	switch r.Body.(type) {
	case *peerpb.PeerRequest_Propose, *peerpb.PeerRequest_PullState, *peerpb.PeerRequest_PushState,
		*peerpb.PeerRequest_Ping:
		return true
	}
	return false
}
