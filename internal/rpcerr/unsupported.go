package rpcerr

import (
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// upgradeNodesKey is the Fault.Metadata key that lists the nodes that are too old for a request, as
// comma-separated names. Clients recognize such errors by this key, because the code and the reason
// depend on the call.
const upgradeNodesKey = "upgrade-nodes"

// Rejected returns a fault with the message of err. If err wraps a
// *metadata.UnsupportedFeatureError, the fault's metadata lists the nodes to upgrade.
func Rejected(code codes.Code, reason pb.Reason, err error) *Fault {
	f := &Fault{Code: code, Reason: reason, Message: err.Error()}
	if tooOld, ok := errors.AsType[*metadata.UnsupportedFeatureError](err); ok {
		f.Metadata = map[string]string{upgradeNodesKey: strings.Join(tooOld.Nodes, ",")}
	}
	return f
}

// Unimplemented is like Rejected, with the code of a node that lacks the RPC. Clients then see the
// same code whether the responding node or another member is too old.
func Unimplemented(err error) *Fault {
	return Rejected(codes.Unimplemented, pb.Reason_REASON_INVALID_ARGUMENT, err)
}

// unknownRequestMessages holds the messages with which peers reject an unknown type of request.
var unknownRequestMessages = []string{
	// Release 0.1.
	"a request without a body that this node knows: upgrade the older node",
	// Release 0.2.
	"this node's version does not know this kind of request: upgrade the older node",
	// Release 0.3 and later.
	"the receiving node runs a Starling release that does not support this request type; upgrade that node",
}

// NameOldPeer returns a fault that names peer as the node to upgrade if f, the peer's reply, reports
// an unknown type of request. It returns other faults unchanged.
func NameOldPeer(f *Fault, peer string) *Fault {
	if !slices.Contains(unknownRequestMessages, f.Message) {
		return f
	}
	return Rejected(f.Code, f.Reason, &metadata.UnsupportedFeatureError{Nodes: []string{peer}})
}
