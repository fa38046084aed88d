package membership

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/starling-db/starling/internal/testcluster/memnet"
)

// udpFirewall drops the outgoing packets whose address has a prefix, if one is set.
type udpFirewall struct {
	memberlist.Transport
	prefix *atomic.Pointer[string]
}

func (f udpFirewall) WriteTo(b []byte, addr string) (time.Time, error) {
	if prefix := f.prefix.Load(); prefix != nil && strings.HasPrefix(addr, *prefix) {
		return time.Now(), nil
	}
	return f.Transport.WriteTo(b, addr)
}

func TestBlockedUDP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := startPeers(t, memnet.New(memnet.Options{}), 3, true)
		defer stopPeers(peers)
		a, b, c := peers[0], peers[1], peers[2]
		eventually(t, time.Minute, "the nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		detected := func() bool { return c.UDPBlocked() && a.UDPBlockedTo(c.id) && b.UDPBlockedTo(c.id) }
		healthy := func() bool { return !c.UDPBlocked() && !a.UDPBlockedTo(c.id) && !b.UDPBlockedTo(c.id) }
		for direction, senders := range map[string][]*peer{"inbound": {a, b}, "outbound": {c}} {
			prefix := map[string]string{"inbound": c.addr}[direction]
			for _, p := range senders {
				p.dropUDP.Store(&prefix)
			}
			eventually(t, 15*time.Second, direction+" UDP is found blocked", detected)
			if a.UDPBlocked() || b.UDPBlocked() || a.UDPBlockedTo(b.id) {
				t.Errorf("%s: a healthy node or link is blamed", direction)
			}
			for _, p := range senders {
				p.dropUDP.Store(nil)
			}
			eventually(t, 10*time.Second, direction+" UDP is found open", healthy)
		}
	})
}
