package client

import (
	"math"
)

// WithoutSessions has a Client make every call by itself.
func (c *Client) WithoutSessions() {
	for _, addr := range c.discovery.route(routeTarget{}) {
		if e, err := c.pool.getOrCreate(addr); err == nil {
			e.mux.unaryUntil.Store(math.MaxInt64)
		}
	}
}
