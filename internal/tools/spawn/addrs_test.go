package spawn

import (
	"net"
	"testing"
)

// Two allocators simulate two processes. They must never return the same address, even though none
// of the addresses has a listener.
func TestAllocatorsNeverShareAddresses(t *testing.T) {
	allocators := make([]portAllocator, 2)
	seen := map[string]bool{}
	for range 20 {
		for i := range allocators {
			addrs, err := allocators[i].freeAddrs(20)
			if err != nil {
				t.Fatal(err)
			}
			for _, addr := range addrs {
				if seen[addr] {
					t.Errorf("%s was allocated twice", addr)
				}
				seen[addr] = true
			}
		}
	}
	for i := range allocators {
		for _, l := range allocators[i].blockLocks {
			if err := l.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestBusyPortsAreSkipped(t *testing.T) {
	var o portAllocator
	if _, err := o.freeAddrs(1); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = o.blockLocks[0].Close() }()
	stream, err := net.Listen("tcp", loopbackAddr(o.next))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stream.Close() }()
	packets, err := net.ListenPacket("udp", loopbackAddr(o.next+1))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = packets.Close() }()
	want := loopbackAddr(o.next + 2)
	if got, err := o.freeAddrs(1); err != nil || got[0] != want {
		t.Errorf("%v, %v; want %s", got, err, want)
	}
}
