package client

import (
	"math"
)

// DisableSessions makes c send every call as a unary RPC.
func (c *Client) DisableSessions() {
	for _, addr := range c.discovery.route(routeTarget{}) {
		if e, err := c.pool.getOrCreate(addr); err == nil {
			e.mux.useUnaryUntilNanos.Store(math.MaxInt64)
		}
	}
}
