package node

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/starling-db/starling/node/topology/consensus"
)

// openConsensus creates this node's Paxos proposer and acceptor for ring epochs.
func (n *Node) openConsensus(undo *cleanupStack) error {
	var err error
	n.paxosRollbackGuard, err = consensus.OpenRollbackGuard(consensus.RollbackGuardOptions{
		Self: n.id, Store: n.store, Gossip: n.view, Rollback: n.rollbackDetector, Ready: n.status.Ready(),
	})
	if err != nil {
		return err
	}
	var seed [16]byte
	if _, err := io.ReadFull(n.opts.Rand, seed[:]); err != nil {
		return fmt.Errorf("failed to generate the backoff seed: %w", err)
	}
	n.epochConsensus, err = consensus.New(consensus.Options{
		ID: n.id, Store: n.store, Metadata: n.metadataManager, Logger: n.log, Abstainer: n.paxosRollbackGuard,
		Liveness: n.view, Peers: n.peers,
		Rand: rand.New(rand.NewPCG(binary.BigEndian.Uint64(seed[:]), binary.BigEndian.Uint64(seed[8:]))),
	})
	if err != nil {
		return err
	}
	undo.add(func() error { n.epochConsensus.Close(); return nil })
	return nil
}
