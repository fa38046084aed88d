package client

// OnMissedNodes sets a callback that receives the sorted names of the nodes that have not confirmed a
// successful change. A node that is cut off acts on the old state until it reconnects.
// The callback runs before the call returns. It does not run if all nodes have confirmed the change, or if
// the responding node runs release 0.6 or earlier.
//
// The option applies to [Client.AlterBucket] (except for a change of the schema), [Client.DropBucket],
// [Client.RevokeRights], [Client.RevokeToken], [Client.SetPassword] and [Client.ChangePassword].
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
