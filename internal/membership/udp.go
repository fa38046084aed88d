package membership

import (
	"bytes"
	"io"
	"maps"
	"regexp"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/starling-db/starling/ring"
)

// When a UDP probe gets no ack, memberlist repeats it over TCP. Blocked UDP therefore kills no node,
// but it slows the spread of all gossip to the pace of the full state exchanges.
const (
	// UDP counts as blocked after this many consecutive probes that succeeded only over TCP: the probes
	// of one peer for a link, and those of all peers for the node.
	linkTCPOnlyProbes, nodeTCPOnlyProbes = 5, 12
	// minTCPOnlyDuration lets a peer that has just started obtain the keys for packets.
	minTCPOnlyDuration = 8 * time.Second
	// A streak ends if it has not grown for this long. In a large cluster, minutes pass between two
	// probes of one peer.
	linkStreakExpiry, nodeStreakExpiry = 10 * time.Minute, 5 * time.Second
)

// tcpOnlyMessage matches the log message that is memberlist's only report of a probe that succeeded
// only over TCP. TestBlockedUDP fails if its wording changes.
var tcpOnlyMessage = regexp.MustCompile(`connect to (\S+) over TCP but UDP probes failed`)

// streak is a run of consecutive probes that succeeded only over TCP.
type streak struct {
	probes      int
	first, last time.Time
}

func (s streak) extended(now time.Time, expiry time.Duration) streak {
	if now.Sub(s.last) > expiry {
		return streak{1, now, now}
	}
	return streak{s.probes + 1, s.first, now}
}

func (s streak) blocked(now time.Time, probes int, expiry time.Duration) bool {
	return s.probes >= probes && s.last.Sub(s.first) >= minTCPOnlyDuration && now.Sub(s.last) <= expiry
}

// udpMonitor detects blocked UDP from the outcomes of memberlist's probes. It is memberlist's
// PingDelegate, and the writer of its log.
type udpMonitor struct {
	now func() time.Time
	log io.Writer

	mu    sync.Mutex
	node  streak
	links map[string]streak // by memberlist's node name
}

// AckPayload implements memberlist.PingDelegate.
func (*udpMonitor) AckPayload() []byte { return nil }

// NotifyPingComplete implements memberlist.PingDelegate. memberlist calls it for direct UDP acks only.
func (u *udpMonitor) NotifyPingComplete(peer *memberlist.Node, _ time.Duration, _ []byte) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.node = streak{}
	delete(u.links, peer.Name)
}

// Write inspects one line of memberlist's log and passes it on.
func (u *udpMonitor) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("[WARN]")) {
		if match := tcpOnlyMessage.FindSubmatch(line); match != nil {
			u.recordTCPOnly(string(match[1]))
		}
	}
	return u.log.Write(line)
}

func (u *udpMonitor) recordTCPOnly(peer string) {
	now := u.now()
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.links, func(_ string, s streak) bool { return now.Sub(s.last) > linkStreakExpiry })
	u.node = u.node.extended(now, nodeStreakExpiry)
	u.links[peer] = u.links[peer].extended(now, linkStreakExpiry)
}

// monitorUDP makes memberlist report the outcomes of its probes to m.udp.
func (m *Membership) monitorUDP(c *memberlist.Config) {
	m.udp = &udpMonitor{now: m.opts.Now, log: c.Logger.Writer(), links: map[string]streak{}}
	c.Ping = m.udp
	c.Logger.SetOutput(m.udp)
}

// UDPBlocked reports whether this node's recent probes of all peers succeeded only over TCP.
func (m *Membership) UDPBlocked() bool {
	m.udp.mu.Lock()
	defer m.udp.mu.Unlock()
	return m.udp.node.blocked(m.udp.now(), nodeTCPOnlyProbes, nodeStreakExpiry)
}

// UDPBlockedTo reports whether this node's recent probes of one peer succeeded only over TCP.
func (m *Membership) UDPBlockedTo(id ring.NodeID) bool {
	m.udp.mu.Lock()
	defer m.udp.mu.Unlock()
	return m.udp.links[id.String()].blocked(m.udp.now(), linkTCPOnlyProbes, linkStreakExpiry)
}
