package chaos

import (
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/test/chaos/seam"
)

// Cluster is the system under test. Nodes are numbered from 0. Killing or pausing a stopped node
// returns errNotRunning. All methods are safe for concurrent use.
type Cluster interface {
	Size() int
	// SupportedFaults returns the kinds of fault that the cluster supports.
	SupportedFaults() []FaultKind
	// UnsupportedFaults describes the unsupported faults and the reason for each.
	UnsupportedFaults() []string
	// ClientAddrs returns the client address of each node, in node order.
	ClientAddrs() []string
	Running(i int) bool
	// Ready returns nil if the node accepts requests.
	Ready(ctx context.Context, i int) error

	// Start starts a node unless it is already running.
	Start(i int) error
	// Kill sends SIGKILL to a node and waits for it to exit.
	Kill(i int) error
	Pause(i int) error
	// Resume continues a paused node. It has no effect on other nodes.
	Resume(i int) error
	// SetBlockedLinks replaces the set of blocked network links. It also applies to nodes that start
	// later.
	SetBlockedLinks(cut map[Link]bool) error
	// SetDiskFaults sets a node's disk faults, which persist across restarts. The zero Disk clears them.
	SetDiskFaults(i int, d seam.DiskFaults) error
	// SetConnected connects a node to the network or disconnects it.
	SetConnected(i int, plugged bool) error

	// FinalDataDir returns a directory that holds the data of a node that has been permanently stopped.
	FinalDataDir(i int) (string, error)
	// UnexpectedExits describes the unexpected exits and crashes of nodes.
	UnexpectedExits() []string
	// Terminate stops all nodes gracefully. It returns an error if any does not exit cleanly.
	Terminate(limit time.Duration) error
	// Close kills the remaining nodes and releases all resources.
	Close() error
}

// errNotRunning is returned for an operation on a stopped node.
var errNotRunning = errors.New("the node is not running")

// errUnsupported is returned for a fault that this kind of cluster cannot inject.
var errUnsupported = errors.New("not supported by this kind of cluster")
