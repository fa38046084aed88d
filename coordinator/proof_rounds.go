package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// maxFallbackWait is how long a lookup waits for further fallbacks once the owners' answers can complete it. A frozen
// fallback would otherwise delay it until its timestamp has fallen into a finished segment of the backup log.
const maxFallbackWait = 25 * time.Millisecond

// The rounds of a lookup. A fallback deletes its copy once the owner has it, so the owners must be asked afterward.
const (
	fallbackRound = iota
	ownerRound
	numRounds
)

// proofPlan says how a lookup shows that fewer than W nodes can have a write.
type proofPlan struct {
	nodes [numRounds][]ring.NodeID // those that are not known to be down
	// numNeeded is how many nodes must answer that they have never received the write.
	numNeeded int
	// numUpOwners counts the owners that are expected to answer promptly.
	numUpOwners int
}

// isFreshUndeclared reports whether every success that has been reported so far is on a majority of the owners. A node
// withholds any other success of an undeclared write until its default expiry has passed on all clocks.
func isFreshUndeclared(p *causal.Proof, now time.Time) bool {
	return p.Promise == causal.Undeclared && p.IsFresh(now)
}

// planProof plans the lookup for a write at the given level.
func (pl *placement) planProof(level int, strict, isFreshUndeclared bool) *proofPlan {
	w := pl.epoch.SmallestQuorum(pl.group, level)
	onlyOwners := strict || ring.IsPerDatacenter(level)
	if isFreshUndeclared && !onlyOwners {
		onlyOwners, w = true, min(w, pl.epoch.SmallestQuorum(pl.group, ring.Majority))
	}
	plan := &proofPlan{numNeeded: 1 - w}
	for i, node := range pl.nodes {
		// During a rebalance, every success has a quorum in the old layout, where a new owner was at most a fallback.
		round := fallbackRound
		if i < pl.numOwners && (pl.layoutOwnerSets == nil || pl.layoutOwnerSets[0].Replicas.Has(i)) {
			round = ownerRound
		} else if onlyOwners {
			continue
		}
		plan.numNeeded++
		if pl.health[i] != Down {
			plan.nodes[round] = append(plan.nodes[round], node)
		}
		if pl.health[i] == Up && round == ownerRound {
			plan.numUpOwners++
		}
	}
	return plan
}

// proofTally counts the answers about one write.
type proofTally struct {
	plan          *proofPlan // nil if no node is asked
	ignoresCopies bool       // a node that has the write does not end the lookup
	numUnseen     int
	foundOn       ring.NodeID
}

func (t *proofTally) isRuledOut() bool { return t.plan != nil && t.numUnseen >= t.plan.numNeeded }

func (t *proofTally) isOpen() bool { return t.plan != nil && t.foundOn.IsZero() && !t.isRuledOut() }

// needsFallbacks reports whether the owners' answers cannot complete the lookup yet.
func (t *proofTally) needsFallbacks() bool {
	return t.isOpen() && t.numUnseen+t.plan.numUpOwners < t.plan.numNeeded
}

func (t *proofTally) count(round int, node ring.NodeID, reply LookupReply) {
	switch {
	case reply.Lookup == causal.LookupApplied && !t.ignoresCopies:
		t.foundOn = node
	// An owner that is still streaming may lack a write that its predecessor has acknowledged.
	case reply.Lookup == causal.LookupUnseen && (round == fallbackRound || !reply.StillStreaming):
		t.numUnseen++
	}
}

// proofAsker asks a node about the writes with the given indexes. Unless it fails, done receives one reply for each.
type proofAsker func(node ring.NodeID, asked []int, done func([]LookupReply, error))

// proofMessage is a question to one node, and its answer.
type proofMessage struct {
	node    ring.NodeID
	asked   []int
	replies []LookupReply
	err     error
}

// askForProofs runs the lookups of the tallies, and returns the errors of the nodes.
func (c *Coordinator) askForProofs(ctx context.Context, tallies []proofTally, ask proofAsker) (failures []error) {
	failures, wasHurried := c.askRound(ctx, fallbackRound, true, tallies, ask)
	ownerFailures, _ := c.askRound(ctx, ownerRound, false, tallies, ask)
	if wasHurried { // if an owner has not answered after all, the slow fallbacks count only in a new lookup
		for i := range tallies {
			if tallies[i].isOpen() {
				tallies[i].numUnseen = 0
			}
		}
		c.askRound(ctx, fallbackRound, false, tallies, ask)
		c.askRound(ctx, ownerRound, false, tallies, ask)
	}
	return append(failures, ownerFailures...)
}

// askRound counts the answers that arrive within a third of the remaining time. If mayHurry is set, it ends
// maxFallbackWait after the owners' answers can complete every lookup.
func (c *Coordinator) askRound(
	ctx context.Context, round int, mayHurry bool, tallies []proofTally, ask proofAsker,
) (failures []error, wasHurried bool) {
	messages := addressProofMessages(round, tallies)
	if len(messages) == 0 || ctx.Err() != nil {
		return nil, false
	}
	ctx, cancel := withLookupTimeout(ctx, 3)
	defer cancel()
	answers := make(chan *proofMessage, len(messages))
	for _, m := range messages {
		ask(m.node, m.asked, func(replies []LookupReply, err error) {
			m.replies, m.err = replies, err
			answers <- m
		})
	}
	var enough <-chan time.Time
	for n := 0; n < len(messages) && anyTally(tallies, (*proofTally).isOpen); n++ {
		if mayHurry && enough == nil && !anyTally(tallies, (*proofTally).needsFallbacks) {
			enough = time.After(maxFallbackWait)
		}
		select {
		case m := <-answers:
			if m.err != nil {
				failures = append(failures, m.err)
				continue
			}
			for i, tally := range m.asked {
				tallies[tally].count(round, m.node, m.replies[i])
			}
		case <-enough:
			return failures, true
		case <-ctx.Done():
			return failures, false
		}
	}
	return failures, false
}

// addressProofMessages builds one message for each node that a round asks.
func addressProofMessages(round int, tallies []proofTally) (messages []*proofMessage) {
	for i := range tallies {
		if !tallies[i].isOpen() {
			continue
		}
		for _, node := range tallies[i].plan.nodes[round] {
			at := slices.IndexFunc(messages, func(m *proofMessage) bool { return m.node == node })
			if at < 0 {
				at, messages = len(messages), append(messages, &proofMessage{node: node})
			}
			messages[at].asked = append(messages[at].asked, i)
		}
	}
	return messages
}

func anyTally(tallies []proofTally, holds func(*proofTally) bool) bool {
	for i := range tallies {
		if holds(&tallies[i]) {
			return true
		}
	}
	return false
}
