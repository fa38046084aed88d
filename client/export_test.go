package client

import "context"

// DisableSessions makes c send every call as a unary RPC.
func (c *Client) DisableSessions() {
	for _, addr := range c.discovery.route(routeTarget{}) {
		if e, err := c.pool.getOrCreate(addr); err == nil {
			e.mux.disabled = true
		}
	}
}

// LookUpWith replaces the resolver. It must follow [DialWith].
func LookUpWith(lookup func(ctx context.Context, host string) ([]string, error)) Option {
	return func(o *options) { o.lookupHost = lookup }
}
