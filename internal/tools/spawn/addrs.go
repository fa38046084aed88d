package spawn

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// Ports are allocated below the ephemeral range. Otherwise, an outgoing connection could take the
// port of a node that is temporarily down.
const (
	firstPort     = 12_000
	portsPerBlock = 50
	numBlocks     = 400
)

// portAllocator reserves ports in blocks. It listens on the first port of each block until the
// process exits. That listener acts as a lock: other allocators skip the block even while the rest
// of its ports are idle.
type portAllocator struct {
	mu         sync.Mutex
	blockLocks []net.Listener
	next, end  int // ports in [next, end) of the latest block are unallocated
}

var ports portAllocator

// FreeAddrs returns n loopback addresses that are free for both TCP and UDP. While this process
// runs, no other call in any process returns the same addresses.
func FreeAddrs(n int) ([]string, error) { return ports.freeAddrs(n) }

func (o *portAllocator) freeAddrs(n int) (addrs []string, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(addrs) < n {
		if o.next == o.end {
			if err := o.reserveBlock(); err != nil {
				return nil, err
			}
		}
		if addr := loopbackAddr(o.next); isFree(addr) {
			addrs = append(addrs, addr)
		}
		o.next++
	}
	return addrs, nil
}

func (o *portAllocator) reserveBlock() error {
	for _, block := range rand.Perm(numBlocks) {
		first := firstPort + block*portsPerBlock
		if l, err := net.Listen("tcp", loopbackAddr(first)); err == nil {
			o.blockLocks = append(o.blockLocks, l)
			o.next, o.end = first+1, first+portsPerBlock
			return nil
		}
	}
	return fmt.Errorf("no block of free ports was found between %d and %d",
		firstPort, firstPort+numBlocks*portsPerBlock)
}

func loopbackAddr(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func isFree(addr string) bool {
	stream, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	packets, err := net.ListenPacket("udp", addr)
	if err != nil {
		_ = stream.Close() // the listener was never used
		return false
	}
	return stream.Close() == nil && packets.Close() == nil
}
