package devcmd

import (
	"fmt"
	"net"
	"strconv"
)

// Offsets of a node's ports from its first port.
const (
	clientPortOffset = iota
	peerPortOffset
	gossipPortOffset
	httpPortOffset
	apiPortOffset
	portsPerNode

	// devBasePort is the preferred first port of the first node, and devNodePortStride is the
	// distance between the first ports of consecutive nodes. If any port is in use, all ports of
	// the cluster shift up by devPortBlockSize, for at most maxDevPortBlocks attempts.
	devBasePort       = 7400
	devNodePortStride = 10
	devPortBlockSize  = 100
	maxDevPortBlocks  = 20
)

// devPorts is the base port of a development cluster. The loopback ports of all its nodes are at
// fixed offsets from it.
type devPorts int

// randomPorts lets the operating system select each port, so that concurrent clusters cannot collide.
const randomPorts devPorts = 0

// addr returns a loopback address of the node with the given index. port is an offset such as
// clientPortOffset.
func (p devPorts) addr(node, port int) string {
	if p == randomPorts {
		return "127.0.0.1:0"
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(int(p)+node*devNodePortStride+port))
}

// findFreeDevPorts finds a block of unused ports. Another process may still bind one of them first,
// in which case the node fails to start.
func findFreeDevPorts(nodes int) (devPorts, error) {
	var last error
	for block := range maxDevPortBlocks {
		p := devPorts(devBasePort + block*devPortBlockSize)
		if last = p.checkFree(nodes); last == nil {
			return p, nil
		}
	}
	return 0, fmt.Errorf("failed to find free ports for %d nodes in the range %d to %d: %w",
		nodes, devBasePort, devBasePort+maxDevPortBlocks*devPortBlockSize, last)
}

// checkFree returns an error unless it can bind all ports that a cluster with the given number of
// nodes would use.
func (p devPorts) checkFree(nodes int) error {
	for node := range nodes {
		for port := range portsPerNode {
			if err := tryListen(p.addr(node, port), port == gossipPortOffset); err != nil {
				return err
			}
		}
	}
	return nil
}

func tryListen(addr string, udp bool) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	if err := listener.Close(); err != nil || !udp {
		return err
	}
	packets, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	return packets.Close()
}
