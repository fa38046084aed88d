// Package repaircmd implements the commands that run anti-entropy on demand. starling repair starts
// a task on a node and waits for it. starling verify requests a read-only comparison of each pair
// of nodes.
package repaircmd
