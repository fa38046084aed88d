package coordinator

import (
	"context"

	"github.com/starling-db/starling/causal"
)

// GetResolvingProposal is a linearizable read, like GetLinearizable, that also settles a pending
// Paxos proposal. The caller has seen the proposal at the given ballot and does not know whether it
// was chosen. If the latest state is older than the proposal, GetResolvingProposal runs a Paxos
// round at a higher ballot, after which the proposal can take effect only by being proposed again.
func (c *Coordinator) GetResolvingProposal(
	ctx context.Context, req GetRequest, proposed causal.Ballot,
) (GetResult, error) {
	result, err := c.GetLinearizable(ctx, req)
	if err != nil || result.State.Ballot().Compare(proposed) >= 0 {
		return result, err
	}
	// Ballot numbers come from the clock, so advance it past the proposal.
	if _, err := c.clock.NowAfterContext(ctx, causal.HLC(proposed.Number)); err != nil {
		return GetResult{}, err
	}
	change, err := c.recommit(ctx, GetRequest{Item: req.Item, Group: req.Group})
	return GetResult{State: change.State, AsOf: change.AsOf}, err
}
