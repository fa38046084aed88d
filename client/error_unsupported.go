package client

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Keys of Error.Metadata.
const (
	// upgradeNodesKey lists the nodes that are too old for a call, as comma-separated names. Servers
	// set it since release 0.4. This file derives it from the errors of releases 0.1 to 0.3.
	upgradeNodesKey = "upgrade-nodes"
	// unknownCallKey holds gRPC's message if the node lacks an RPC that belongs to no named feature.
	unknownCallKey = "unknown-call"
)

// NodesToUpgrade returns the names of the nodes that are too old for the call, if the error matches
// [ErrUnsupported]. A node that supports the call lists all of them. Otherwise, the list holds only
// the nodes that rejected the call, by address if the Client does not know their names. It can be
// empty if a node of release 0.2 or 0.3 reported that another node is too old without naming it.
func (e *Error) NodesToUpgrade() []string {
	names := e.Metadata[upgradeNodesKey]
	if names == "" || !e.Is(ErrUnsupported) {
		return nil
	}
	return strings.Split(names, ",")
}

// The messages of released servers, which have no structured form.
var (
	// featureGateText captures the nodes that a feature level check of release 0.2 or 0.3 lists.
	featureGateText = regexp.MustCompile(`(?:too old for this|upgrade the following nodes first): ([^;]+)` +
		`|the version of node (\S+) is too old for|node (\S+) runs an old Starling version`)
	// oldPeerText matches the error of an old peer that the responding node passed on.
	oldPeerText = regexp.MustCompile(`upgrade (the older|that) node$`)
	// unknownRPCText matches gRPC's error for an unknown RPC. Every release has the services KV and
	// Cluster, so a server that lacks them is not an old node.
	unknownRPCText = regexp.MustCompile(`^unknown (method |service starling\.v1\.(Guarantees|Indexes|Transactions)$)`)
	// keepTTLText matches the rejection of the encoding that only keepTTLProto uses.
	keepTTLText          = regexp.MustCompile(`must be a time or none|neither a time nor none`)
	unknownPolicyText    = regexp.MustCompile(`must be siblings( or lww|, lww or linear)$`)
	unknownConditionText = regexp.MustCompile(`version does not know the condition|no supported condition field`)
	unknownChangeText    = regexp.MustCompile(`that this version does not know|version does not (know|support) ` +
		`(this kind of change|this type of topology change|one of the staged changes)`)
)

const (
	// unknownStreamCallText is the error for an unknown call on a KV.Session stream.
	unknownStreamCallText = "this node's version does not know this kind of call"
	// unknownStreamBodyText is the same error from release 0.1.
	unknownStreamBodyText = "a call without a body that this node knows"
	// keylessUndoText is the error of a 0.6 node for the undo of a partition key.
	keylessUndoText = "the undo of one item needs a partition key, and cannot have a prefix"
	// sessionGateText is the error of a 0.3 node if another member lacks session guarantees.
	sessionGateText = "some nodes run a release without session guarantees: upgrade all nodes"
)

// featuresByOp names the features of the operations that the Client retries on another node if a
// node lacks their RPC.
var featuresByOp = map[string]string{
	historyOp:     "reads of the past",
	getAtOp:       "reads of the past",
	incrementOp:   "counters",
	transactOp:    "transactions",
	transactGetOp: "transactions",
	createIndexOp: "secondary indexes",
	dropIndexOp:   "secondary indexes",
	listIndexesOp: "secondary indexes",
	queryIndexOp:  "secondary indexes",
}

// attemptError converts the status of an attempt, or of one of its batch items, to an Error. The
// Error matches ErrUnsupported if a node is too old. overwrites is true if the write replaces all
// versions, as Set does.
func (p *retryState) attemptError(addr string, st *status.Status, overwrites bool) *Error {
	e := newError(p.call.opName, addr, st)
	if nodes, ok := e.otherOldNodes(); ok {
		if p.call.feature == boundedReadsFeature || p.call.feature == writtenAtFeature {
			e.sentinels = nil // the request is valid
		}
		e.markUnsupported(nodes)
		return e
	}
	feature := e.translateOldResponse(p.call.feature, overwrites)
	if feature == "" {
		return e
	}
	nodes := slices.Clone(p.oldNodes)
	if e.Message != sessionGateText {
		nodes = append(nodes, p.client.discovery.topology.Load().nodeName(addr))
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	if len(nodes) > 0 {
		e.Message = unsupportedMessage(feature, nodes)
	}
	e.markUnsupported(nodes)
	return e
}

// otherOldNodes reports whether the responding node supports the call, but rejected it because other
// nodes do not. It returns those nodes if the error names them.
func (e *Error) otherOldNodes() (nodes []string, ok bool) {
	switch e.Reason {
	case reasonRingChange, reasonArchive, reasonInvalidArgument, reasonSessionsUnsupported:
	default:
		return nil, false // for example, a quorum error that quotes the error of an old replica
	}
	if names := e.Metadata[upgradeNodesKey]; names != "" {
		return strings.Split(names, ","), true
	}
	if e.Code == codes.InvalidArgument {
		return nil, oldPeerText.MatchString(e.Message)
	}
	if match := featureGateText.FindStringSubmatch(e.Message); match != nil {
		return strings.Split(cmp.Or(match[1:]...), ", "), true
	}
	return nil, false
}

// translateOldResponse returns the feature that the responding node lacks, or "" if e has another
// cause. callFeature is callSpec.feature. Each case also sets the reason and the other sentinel
// errors that programs rely on for that feature.
func (e *Error) translateOldResponse(callFeature string, overwrites bool) (feature string) {
	invalid := e.Reason == reasonInvalidArgument
	unimplemented := e.Code == codes.Unimplemented
	unknownCall := unimplemented || e.Message == unknownStreamCallText
	switch {
	case e.Reason == reasonSessionsUnsupported:
		e.retryOnNewerNode()
		return "session guarantees"
	case overwrites && e.Reason == reasonInvalidContext:
		e.retryOnNewerNode()
		return e.Op
	case invalid && keepTTLText.MatchString(e.Message):
		e.retryOnNewerNode()
		return "preserving a TTL"
	case callFeature == partitionUndoFeature && e.Message == keylessUndoText:
		e.retryOnNewerNode()
		return callFeature
	case unimplemented && featuresByOp[e.Op] != "":
		e.Reason = reasonInvalidArgument
		e.retryOnNewerNode()
		return featuresByOp[e.Op]
	case unknownCall && callFeature != "":
		e.sentinels = nil
		return callFeature
	case unimplemented && unknownRPCText.MatchString(e.Message):
		e.setMetadata(unknownCallKey, e.Message)
		return "this call"
	case e.Message == unknownStreamBodyText, e.Message == unknownStreamCallText:
		return cmp.Or(callFeature, "this call")
	case invalid && unknownPolicyText.MatchString(e.Message):
		return callFeature // empty if no release has the policy
	case invalid && unknownConditionText.MatchString(e.Message):
		return "this condition"
	case e.Reason == reasonRingChange && unknownChangeText.MatchString(e.Message):
		return "this type of topology change"
	}
	return ""
}

// retryOnNewerNode marks a valid request that another node may support. It drops the sentinel errors
// of the reason, which would blame the request.
func (e *Error) retryOnNewerNode() {
	e.sentinels = nil
	e.tryNextNode = true
}

// markUnsupported makes e also match ErrUnsupported, and records the nodes to upgrade.
func (e *Error) markUnsupported(nodes []string) {
	e.sentinels = append([]error{ErrUnsupported}, e.sentinels...)
	if len(nodes) > 0 {
		e.setMetadata(upgradeNodesKey, strings.Join(nodes, ","))
	}
}

func (e *Error) setMetadata(key, value string) {
	if e.Metadata == nil {
		e.Metadata = make(map[string]string)
	}
	e.Metadata[key] = value
}

func unsupportedMessage(feature string, nodes []string) string {
	return "the Starling version of " + strings.Join(nodes, ", ") + " does not support " + feature +
		": upgrade all nodes"
}

// replyFrom is a reply with the address that sent it.
type replyFrom[Reply any] struct {
	reply Reply
	addr  string
}

// invokeClusterChecked is like invokeCluster, for a request with fields that an old node would
// silently ignore. ignored returns the feature that the reply shows to be missing, or "".
func invokeClusterChecked[Request, Reply any](ctx context.Context, c *Client, op callSpec,
	method func(pb.ClusterClient, context.Context, Request, ...grpc.CallOption) (Reply, error), request Request,
	ignored func(Reply) string,
) (Reply, error) {
	answer, err := invoke(ctx, c, op,
		func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (replyFrom[Reply], error) {
			reply, err := method(e.cluster, ctx, request, opts...)
			return replyFrom[Reply]{reply, e.addr}, err
		})
	reply, addr := answer.reply, answer.addr
	if err != nil {
		return reply, err
	}
	feature := ignored(reply)
	if feature == "" {
		return reply, nil
	}
	nodes := []string{c.discovery.topology.Load().nodeName(addr)}
	e := &Error{
		Op: op.opName, Addr: addr, Code: codes.Unimplemented, Tries: 1, Message: unsupportedMessage(feature, nodes),
	}
	e.markUnsupported(nodes)
	return reply, e
}
