package client

import (
	"math"
)

// WithoutSessions makes c send every call as a unary RPC.
func (c *Client) WithoutSessions() {
	for _, addr := range c.discovery.route(routeTarget{}) {
		if e, err := c.pool.getOrCreate(addr); err == nil {
			e.mux.unaryUntil.Store(math.MaxInt64)
		}
	}
}
