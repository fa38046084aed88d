package client

import (
	"context"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// SkipNodes declares nodes permanently lost, so that the cluster stops waiting for them. Nodes are
// identified by name or ID, and a skipped node cannot rejoin. Use SkipNodes for members that the
// current rebalance is removing, and for departing nodes that still have data to hand off.
//
// If too few other replicas remain, proceeding without the skipped nodes' data can lose
// acknowledged writes. Set acceptLoss to let the new owners proceed anyway. If force is true, nodes
// are skipped even if some members still see them as alive. Possible errors include
// [ErrUnknownNode] and [ErrRingChange]. See also [Client.AcceptLoss].
//
// Supported options: [Timeout].
func (c *Client) SkipNodes(ctx context.Context, nodes []string, acceptLoss, force bool, opts ...CallOption) error {
	_, err := invokeCluster(ctx, c, newAdminCall("skip nodes", kindIdempotentWrite, opts), pb.ClusterClient.SkipNodes,
		&pb.SkipNodesRequest{Nodes: nodes, AcceptLoss: acceptLoss, Force: force})
	return err
}

// Recovery is a surviving node's response to [Client.Recover].
type Recovery struct {
	// Node is the ID of the responding node.
	Node NodeID
	// Document is the recovered cluster metadata. Pass it to the other survivors.
	Document []byte
	// Incarnation is a number that identifies this recovery of the cluster. The recovery is
	// complete when all survivors report the same number.
	Incarnation uint64
	// Loss is the record of the loss. It is nil if the loss was accepted earlier, and the cluster
	// no longer has its record.
	Loss *AcceptedLoss
}

// Recover restores a cluster that has permanently lost a majority of its members, by letting the
// survivors continue without them. Data that was stored only on the lost members is lost.
//
// First call Recover on one survivor with a nil document. Then call it on each of the other
// survivors, using a Client opened for that node alone and passing the [Recovery.Document] from the
// previous call. If the survivors end up with different incarnations because of a concurrent
// recovery, repeat the call on all of them with the document of the highest incarnation.
//
// Possible errors include [ErrUnknownNode] and [ErrRingChange].
//
// Supported options: [Timeout], [Evacuating].
func (c *Client) Recover(
	ctx context.Context, survivors []string, document []byte, opts ...CallOption,
) (*Recovery, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("recover", kindNonIdempotent, opts, optEvacuating),
		pb.ClusterClient.Recover,
		&pb.RecoverRequest{Survivors: survivors, Document: document, EvacuatedDatacenter: evacuatedDatacenter(opts)})
	if err != nil {
		return nil, err
	}
	return &Recovery{
		Node: nodeIDFromBytes(reply.NodeId), Document: reply.Document, Incarnation: reply.Incarnation,
		Loss: optionalLossFromProto(reply.Loss),
	}, nil
}
