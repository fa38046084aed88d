package client

import (
	"errors"
	"strings"

	"google.golang.org/grpc/codes"
)

// missedNodesKey is the key in Error.Metadata of the nodes that have not confirmed a revocation, separated by commas.
const missedNodesKey = "missed-nodes"

// OnMissedNodes sets a callback that receives the sorted names of the nodes that have not confirmed a
// change. A node that is cut off acts on the old state until it reconnects.
// The callback runs before the call returns. It does not run if all nodes have confirmed the change.
//
// [Client.AlterBucket] (except for a change of the schema) and [Client.DropBucket] call it and succeed.
// [Client.RevokeRights], [Client.RevokeToken], [Client.SetPassword] and [Client.ChangePassword] call it and
// return [ErrOutcomeUnknown].
func OnMissedNodes(report func(names []string)) CallOption {
	return func(o *callOptions) { o.onMissedNodes = report }
}

// StoppedNodes tells [Client.CreateBucket] that the named nodes are stopped, so that it can reuse the name of
// a dropped bucket without their confirmation. If they are in fact running behind a network partition, the
// writes that they acknowledge are lost. The option requires [PermissionAdmin].
func StoppedNodes(names ...string) CallOption {
	return func(o *callOptions) { o.stoppedNodes = names }
}

// reportMissedNodes implements OnMissedNodes.
func reportMissedNodes(opts []CallOption, names []string) {
	if report := newCallOptions(opts).onMissedNodes; report != nil && len(names) > 0 {
		report(names)
	}
}

// revocationResult returns the error of a call that takes access away, and implements OnMissedNodes for it. missed is
// from the reply of a node of release 0.8, which reports success although nodes have missed the change.
func revocationResult(op callSpec, opts []CallOption, missed []string, err error) error {
	if len(missed) > 0 {
		err = &Error{
			Op: op.opName, Reason: reasonOutcomeUnknown, Code: codes.Unavailable,
			Message:  "the change is recorded, but " + strings.Join(missed, ", ") + " did not confirm it",
			Metadata: map[string]string{missedNodesKey: strings.Join(missed, ",")}, sentinels: sentinelsByReason[reasonOutcomeUnknown],
		}
	}
	if e, ok := errors.AsType[*Error](err); ok && e.Metadata[missedNodesKey] != "" {
		reportMissedNodes(opts, strings.Split(e.Metadata[missedNodesKey], ","))
	}
	return err
}
