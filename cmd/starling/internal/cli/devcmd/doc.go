// Package devcmd implements the commands that start a throwaway cluster on this machine.
//
// starling dev runs all nodes in its own process. starling tour runs each node as a separate
// process, so that it can kill one, and checks each statement that it prints against the cluster's
// responses.
package devcmd
