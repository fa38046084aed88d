package node

import (
	"github.com/starling-db/starling/hinted"
	"github.com/starling-db/starling/node/handoff"
)

// openHints creates the hint replayer.
func (n *Node) openHints() {
	sender := handoff.NewSender(n.view, n.peers, n.coordinator, n.cfg.RequestTimeout)
	n.hintReplayer = hinted.New(hinted.Options{
		Store: n.store.HintStore(), Members: n.view, Sender: sender,
		Budget: n.backgroundBudget, Now: n.opts.Now, Rand: n.jitterRand, Logger: n.log,
	})
	n.rangeStreamer.SetOwnerWriter(sender)
	n.replicas.SetHintReplayer(n.hintReplayer)
}
