package quota

import "time"

const (
	// burst is the time for which an idle token bucket keeps earning.
	burst = time.Second
	// maxOverdraft is the debt, as a time at the cluster's limit, up to which User.TryOverdraft succeeds.
	maxOverdraft = 3 * time.Second
	// demandWindow is the shortest period over which demand is measured. A window of demandMemory or
	// more replaces the earlier estimate, and a shorter one is averaged with it.
	demandWindow = time.Second
	demandMemory = 2 * time.Second
	// minDemand is the fraction of a limit below which demand counts as none.
	minDemand = 1e-4
)

// tokenBucket enforces one node's share of one limit. It admits any request while it is not in debt, so
// a request may exceed the burst, and a response can be charged afterward. Rates are per second.
type tokenBucket struct {
	limit  float64 // for the whole cluster; 0 means none
	tokens float64 // negative in debt
	// offered is the cost of the current window's requests, including the rejected ones.
	offered float64
	// offeredRate is the moving average of offered, and peerDemand is the sum of the other nodes' demand.
	offeredRate, peerDemand float64
	// peerPriority is the part of peerDemand that has priority, so the other nodes admit it beyond their share.
	peerPriority float64
	// ownPriority is the rate at which this node admits requests with priority. They are charged here too, so
	// a lower share would build up a debt that outlasts them.
	ownPriority float64
}

// demand returns the rate that this node could use. Debt counts, because the callers that wait for its
// repayment offer nothing, and every node would otherwise repay at the full limit.
func (b *tokenBucket) demand() float64 {
	return max(b.offeredRate, min(-b.tokens/demandWindow.Seconds(), b.limit))
}

// share returns this node's rate: the part of the limit that other nodes leave unused or, if that is
// less, a part in proportion to its demand.
func (b *tokenBucket) share() float64 {
	limit, peers := max(b.limit-b.peerPriority, 0), b.peerDemand-b.peerPriority
	if peers <= 0 {
		return max(limit, b.ownPriority)
	}
	own := b.demand()
	return max(limit-peers, limit*own/(own+peers), b.ownPriority)
}

// usedShare returns the part of share for which there is demand.
func (b *tokenBucket) usedShare() float64 { return min(b.share(), b.demand()) }

func (b *tokenBucket) setLimit(limit float64) {
	switch {
	case limit == b.limit:
	case b.limit == 0 || limit == 0:
		*b = tokenBucket{limit: limit, tokens: limit * burst.Seconds()}
	default:
		b.limit = limit
	}
}

func (b *tokenBucket) refill(elapsed time.Duration) {
	share := b.share()
	b.tokens = min(b.tokens+share*elapsed.Seconds(), share*burst.Seconds())
}

func (b *tokenBucket) charge(cost float64) {
	if b.limit != 0 {
		b.tokens -= cost
		b.offered += cost
	}
}

// limitDebt forgives the debt that the cluster's limit cannot repay within d.
func (b *tokenBucket) limitDebt(d time.Duration) { b.tokens = max(b.tokens, -b.limit*d.Seconds()) }

// usedRatio returns the demand of all nodes, divided by the limit.
func (b *tokenBucket) usedRatio() float64 { return (b.demand() + b.peerDemand) / b.limit }

func (b *tokenBucket) allowsOverdraft() bool { return -b.tokens <= b.limit*maxOverdraft.Seconds() }

// endWindow updates offeredRate after a window of the given length.
func (b *tokenBucket) endWindow(length time.Duration) {
	weight := min(length.Seconds()/demandMemory.Seconds(), 1)
	b.offeredRate += weight * (b.offered/length.Seconds() - b.offeredRate)
	b.offered = 0
	if b.limit == 0 || b.offeredRate < minDemand*b.limit {
		b.offeredRate = 0
	}
}

// wait returns 0 if a request may pass. Otherwise it returns the time until the debt is repaid, but no
// more than demandWindow, after which the share may differ.
func (b *tokenBucket) wait() time.Duration {
	if b.tokens >= 0 {
		return 0
	}
	seconds := min(-b.tokens/b.share(), demandWindow.Seconds())
	return max(time.Duration(seconds*float64(time.Second)), time.Millisecond)
}
