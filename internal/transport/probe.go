package transport

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

// probeTimeout is how long a process has to answer a probe. It is shorter than connectTimeout, because
// another handshake waits for the result.
const probeTimeout = 2 * time.Second

// probe returns the process that serves as peer. It opens a connection of its own, which carries only
// a handshake.
func (o *Options) probe(ctx context.Context, peer Peer) (process, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := dial(o, peer.Addr)
	if err != nil {
		return process{}, err
	}
	defer func() { _ = conn.Close() }() // Close fails only if conn is already closed
	st, err := peerpb.NewReplicaClient(conn).Requests(ctx)
	if err != nil {
		return process{}, err
	}
	self := o.Self.Identity()
	hello := o.newHello(self, peer.ID, o.Now())
	hello.Probe = true
	answer, err := o.exchangeHellos(st, self, peer, hello)
	if err != nil {
		return process{}, err
	}
	return processOf(answer, peer.Addr), nil
}

// answers reports whether p still serves its address.
func (o *Options) answers(ctx context.Context, p process) bool {
	if p.addr == "" {
		return false
	}
	found, err := o.probe(ctx, Peer{ID: p.node, Addr: p.addr})
	return err == nil && found.id == p.id
}

// ProbeRival checks whether another process serves addr with this node's ID. If so, the newer of the two
// learns that it is a duplicate; see ProcessObserver.
func (p *Pool) ProbeRival(ctx context.Context, addr string) {
	rival, err := p.opts.probe(ctx, Peer{ID: p.opts.Self.Identity().NodeID, Addr: addr})
	if err == nil && rival.id != p.opts.ProcessID {
		p.opts.Processes.meet(rival)
	}
}

// answerProbe completes the handshake of a probe.
func (rs *responder) answerProbe(caller process) error {
	err := rs.sendHello()
	if caller.node == rs.opts.Self.Identity().NodeID && caller.id != rs.opts.ProcessID {
		// meet may stop this node, so let the caller receive the answer and hang up first.
		_ = rs.stream.RecvMsg(&incomingFrame{maxBytes: maxHelloBytes})
		rs.opts.Processes.meet(caller)
	}
	return err
}
