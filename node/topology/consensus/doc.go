// Package consensus chooses each ring epoch with single-decree Paxos. It drives the state machines
// of package paxos, persists this node's promises and exchanges messages with the other acceptors,
// which are the voting members of the current ring layout (ring.Epoch.Base).
//
// A [EpochPaxos] acts as a proposer and, on a voting member, as an acceptor. Chosen epochs are stored
// and distributed as part of the cluster metadata (package metadata). The metadata thus tells an
// acceptor which epoch number is to be decided next. If a proposer uses a number that is already
// decided, the acceptor replies with its metadata. No separate learner protocol is needed, and a
// node never learns an epoch without the bucket changes that preceded it.
package consensus
