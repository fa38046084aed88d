package client

// maxPollsPerConnection is half of the streams that a node allows on a connection. Without this limit, long polls
// could take them all, and so block each other, the pings that watch over them, and most other calls.
const maxPollsPerConnection = 500

// reservePoll returns the endpoint for a long poll to e's address, which is e itself unless e has too many. The
// caller must call release after the poll.
func (p *endpointPool) reservePoll(e *endpoint) (_ *endpoint, release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for e.conn != nil && e.numPolls >= maxPollsPerConnection {
		if e.overflow == nil && !e.isClosed {
			e.overflow, _ = p.dialEndpoint(e.addr, e.host, e.slot) // after an error, the poll shares e
		}
		if e.overflow == nil {
			break
		}
		e = e.overflow
	}
	e.numPolls++
	return e, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		e.numPolls--
	}
}
