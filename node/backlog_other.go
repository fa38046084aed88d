//go:build !linux

package node

import "net"

// ignoreNewConnections requires the socket filters of Linux.
func ignoreNewConnections(net.Listener) bool { return false }
