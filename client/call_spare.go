package client

import "slices"

// An address may be a load balancer, where another connection can lead to another node. After silence, a call
// therefore uses a spare connection, which becomes the address's endpoint if it answers first.

// maxSpares is the number of spare connections to one address. It gives each attempt of a call its own.
const maxSpares = DefaultTries - 1

// endpointExcept returns the endpoint for addr, or a spare if that endpoint is listed in silent.
func (p *endpointPool) endpointExcept(addr string, silent []*endpoint) (*endpoint, error) {
	e, err := p.getOrCreate(addr)
	if err != nil || !slices.Contains(silent, e) {
		return e, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.endpoints[addr] == nil {
		return e, nil // the address has just been closed
	}
	for _, spare := range p.spares[addr] {
		if slices.Contains(silent, spare) {
			continue
		}
		if e = spare; !spare.hasFailed() {
			return spare, nil
		}
	}
	if len(p.spares[addr]) >= maxSpares {
		return e, nil
	}
	if e, err = p.newEndpoint(addr); err == nil {
		p.spares[addr] = append(p.spares[addr], e)
	}
	return e, err
}

// promote makes e the endpoint of its address, if it is a spare. The previous endpoint becomes the last spare, and
// its calls continue.
func (p *endpointPool) promote(e *endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	spares := p.spares[e.addr]
	if i := slices.Index(spares, e); i >= 0 {
		p.spares[e.addr] = append(slices.Delete(spares, i, i+1), p.endpoints[e.addr])
		p.endpoints[e.addr] = e
	}
}

// replace promotes a spare in place of e, unless another call has done so.
func (p *endpointPool) replace(e *endpoint) {
	if spare, err := p.endpointExcept(e.addr, []*endpoint{e}); err == nil {
		p.promote(spare)
	}
}

// mayBeProxy reports whether addr is not the advertised address of exactly one node.
func (d *discovery) mayBeProxy(addr string) bool {
	numNodes := 0
	for _, node := range d.topology.Load().nodes {
		if node.addr == addr {
			numNodes++
		}
	}
	return numNodes != 1
}
