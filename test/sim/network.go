package sim

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/testcluster/memnet"
)

// hostID identifies a host in the simulated network: a node's index, or -1 for the client host.
type hostID int

// clientHost is the host that all clients run on.
const clientHost hostID = -1

func (p hostID) ip() string { return hostIP(int(p)) }

// link is one direction between two hosts.
type link struct{ from, to hostID }

// setLinkState replaces the state of a link.
func (c *cluster) setLinkState(l link, w memnet.LinkState) {
	c.network.UpdateLink(l.from.ip(), l.to.ip(), func(now *memnet.LinkState) { *now = w })
}

// tapFilters returns the filters that attach the tap, if any, to a peer connection.
func (c *cluster) tapFilters(from, to string) (out, back memnet.Filter) {
	if c.tap == nil || !strings.HasSuffix(to, peerPort) {
		return nil, nil
	}
	return newTapFilters(c.tap, parseHost(from), parseHost(strings.TrimSuffix(to, peerPort)))
}

func parseHost(host string) hostID {
	var n int
	if _, err := fmt.Sscanf(host, "10.0.0.%d", &n); err != nil {
		panic(err) // the address did not come from hostIP
	}
	return hostID(n - 1)
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}
