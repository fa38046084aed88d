package client

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// reasonWrongCluster is the error reason for a call that reached a node of another cluster.
//
// A Client is pinned to the first cluster that sends it a ring, even if another cluster later
// reuses a node's address. Two checks enforce this. First, every call carries the cluster ID, and a
// node rejects calls meant for another cluster. Second, because older nodes ignore the ID, the
// Client fetches and checks the ring on each new connection before sending anything else.

const reasonWrongCluster = "WRONG_CLUSTER"

// clusterIdentity identifies a Client's cluster. It is immutable. A Client has none (nil) until it
// has fetched its first ring.
type clusterIdentity struct {
	// id is the cluster ID. Older nodes do not send it, so it stays empty until a newer node
	// responds.
	id []byte
	// members holds the node IDs of the newest ring seen, and epoch is that ring's number. Without
	// a cluster ID, the members identify the cluster: node IDs are random, so two clusters never
	// share one.
	members map[string]bool
	epoch   uint64
	// grpcMetadata is the gRPC metadata that carries the cluster ID on every call.
	grpcMetadata map[string]string
}

// matches reports whether a ring belongs to this cluster.
func (ci *clusterIdentity) matches(r *pb.RingResponse) bool {
	switch {
	case ci == nil:
		return true
	case len(ci.id) > 0 && len(r.GetClusterId()) > 0:
		return bytes.Equal(ci.id, r.GetClusterId())
	}
	return len(ci.members) == 0 ||
		slices.ContainsFunc(r.GetNodes(), func(n *pb.NodeAddress) bool { return ci.members[string(n.GetId())] })
}

// withRing returns a copy of the identity with the cluster ID and members learned from r, which
// must belong to this cluster.
func (ci *clusterIdentity) withRing(r *pb.RingResponse) *clusterIdentity {
	var next clusterIdentity
	if ci != nil {
		next = *ci
	}
	if len(next.id) == 0 && len(r.GetClusterId()) > 0 {
		next.id = r.GetClusterId()
		next.grpcMetadata = map[string]string{frames.ClusterHeader: hex.EncodeToString(next.id)}
	}
	if ci == nil || r.GetNumber() > next.epoch {
		next.epoch, next.members = r.GetNumber(), make(map[string]bool, len(r.GetNodes()))
		for _, n := range r.GetNodes() {
			next.members[string(n.GetId())] = true
		}
	}
	return &next
}

// verifyAndUpdateIdentity returns a WRONG_CLUSTER status if a ring belongs to another cluster.
// Otherwise it updates the Client's identity.
func (d *discovery) verifyAndUpdateIdentity(r *pb.RingResponse) error {
	for {
		known := d.identity.Load()
		if !known.matches(r) {
			return toStatusError(&Error{
				Code: codes.PermissionDenied, Reason: reasonWrongCluster,
				Message:  "the node is not a member of the cluster that the client first connected to",
				Metadata: map[string]string{frames.ExpectedClusterKey: hex.EncodeToString(known.id)},
			})
		}
		if d.identity.CompareAndSwap(known, known.withRing(r)) {
			return nil
		}
	}
}

// fromOtherCluster reports whether the node that the Client called belongs to another cluster. The
// reason WRONG_CLUSTER alone does not prove that, because a node of the right cluster can also
// relay that error from one of its peers. Only a direct rejection has frames.ExpectedClusterKey in
// its metadata.
func (e *Error) fromOtherCluster() bool {
	_, expected := e.Metadata[frames.ExpectedClusterKey]
	return expected && e.Reason == reasonWrongCluster
}

// clusterVerifier verifies that each connection to one address reaches the Client's cluster. It
// implements credentials.PerRPCCredentials because gRPC calls that hook after it has picked a
// connection and before it sends a byte. An interceptor would run too early: the call could still
// trigger a reconnect and be sent on the new, unverified connection.
type clusterVerifier struct {
	client  *Client
	cluster pb.ClusterClient
	// numDials counts the connection attempts to the address, and thereby numbers the connections.
	// verifiedDialNumber is the number of the last connection that was confirmed to reach the right
	// cluster. The current connection is verified if the two are equal.
	numDials, verifiedDialNumber atomic.Uint64
	// verifySem is a semaphore with one slot: concurrent calls share one verification.
	verifySem chan struct{}
}

// verifyCallContextKey is a context key. It marks a Ring call as the verification of a connection (see
// clusterVerifier). Its value is a *uint64, in which GetRequestMetadata stores the connection's
// sequence number.
type verifyCallContextKey struct{}

// sentAtContextKey is a context key. Its value is a *time.Time, in which GetRequestMetadata stores when a Ring call
// had its connection.
type sentAtContextKey struct{}

// countDials wraps a dial function so that every new connection starts unverified.
func (k *clusterVerifier) countDials(dial func(context.Context, string) (net.Conn, error),
) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		k.numDials.Add(1)
		return dial(ctx, addr)
	}
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (*clusterVerifier) RequireTransportSecurity() bool { return false }

// GetRequestMetadata implements credentials.PerRPCCredentials. If it fails, the call is not sent.
func (k *clusterVerifier) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	if conn, probe := ctx.Value(verifyCallContextKey{}).(*uint64); probe {
		*conn = k.numDials.Load()
		if sentAt, ok := ctx.Value(sentAtContextKey{}).(*time.Time); ok {
			*sentAt = time.Now()
		}
	} else if k.verifiedDialNumber.Load() != k.numDials.Load() {
		if err := k.verify(ctx); err != nil {
			return nil, err
		}
	}
	if known := k.client.discovery.identity.Load(); known != nil {
		return known.grpcMetadata, nil
	}
	return nil, nil
}

// verify checks that the current connection reaches the Client's cluster. It runs just before a
// call is sent, and returns an error if the call must not be sent.
func (k *clusterVerifier) verify(ctx context.Context) error {
	call, _ := credentials.RequestInfoFromContext(ctx)
	if call.Method == pb.Cluster_Login_FullMethodName {
		return nil // verifying needs a bearer token, which this Login call has yet to fetch
	}
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, nil), ringFetchTimeout)
	defer cancel()
	select {
	case k.verifySem <- struct{}{}:
		defer func() { <-k.verifySem }()
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
	if k.verifiedDialNumber.Load() == k.numDials.Load() {
		return nil
	}
	_, err := k.fetchRingAndVerify(ctx, k.client.discovery.topology.Load().knownEpoch())
	if err == nil {
		return nil
	}
	failure := newError("", "", status.Convert(err))
	switch {
	case failure.fromOtherCluster():
		return err
	case errors.Is(failure, ErrPermission):
		// Any user may fetch the ring, so the credentials must be invalid. Send the call anyway,
		// so that it fails with the node's own explanation.
		return nil
	case failure.Reason == "" && failure.Code == codes.Unavailable:
		// The connection has broken, so the call cannot be sent on it. If gRPC picks another
		// connection, it calls GetRequestMetadata again, which verifies that connection.
		return nil
	case failure.Reason == reasonNotReady:
		// The node may not have joined a cluster yet. If the Client has not learned its cluster's
		// identity either, allow the call, for example to get the node's status. Do not allow a
		// KV.Session stream, because it would stay open and unverified after the node joins a
		// cluster.
		if k.client.discovery.identity.Load() == nil && call.Method != pb.KV_Session_FullMethodName {
			return nil
		}
		return err
	case failure.Code == codes.DeadlineExceeded, failure.Code == codes.Canceled:
		return status.Error(failure.Code, failure.Message)
	}
	return status.Error(codes.Unavailable, failure.Message)
}

// fetchRingAndVerify fetches the node's ring, and thereby verifies the connection. It never returns
// the ring of another cluster. Its error is a gRPC status.
func (k *clusterVerifier) fetchRingAndVerify(ctx context.Context, knownEpoch *uint64) (*pb.RingResponse, error) {
	var conn uint64
	reply, err := k.cluster.Ring(context.WithValue(ctx, verifyCallContextKey{}, &conn),
		&pb.RingRequest{KnownEpoch: knownEpoch, WidePlacements: true})
	if err != nil {
		return nil, err
	}
	if err := k.client.discovery.verifyAndUpdateIdentity(reply); err != nil {
		return nil, err
	}
	k.verifiedDialNumber.Store(conn)
	return reply, nil
}
