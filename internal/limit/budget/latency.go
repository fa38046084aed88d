package budget

import (
	"context"
	"math/bits"
	"time"

	"golang.org/x/time/rate"

	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// Client latency is collected every tickInterval. The repair rate is adjusted once the
	// collected sample has targetSampleRequests requests or spans maxSampleTicks ticks.
	tickInterval         = time.Second
	targetSampleRequests = 50
	maxSampleTicks       = 5
	// minActiveRequestsPerTick is the number of requests per tick at which a node is considered to have
	// active clients.
	minActiveRequestsPerTick = 5
	// The latency histogram is log-linear: each range from 2^k to 2^(k+1) microseconds is divided
	// into four equal buckets, so a percentile is off by at most 25%.
	subBucketBits = 2
	subBuckets    = 1 << subBucketBits
	// numLatencyBuckets covers latencies up to 2^35 microseconds, or about 9.5 hours.
	numLatencyBuckets = 34 * subBuckets
)

// latencyBucket returns the histogram bucket for a latency.
func latencyBucket(latency time.Duration) int {
	us := uint64(max(latency, 0) / time.Microsecond)
	if us < subBuckets {
		return int(us)
	}
	exponent := bits.Len64(us) - 1 - subBucketBits
	return min((exponent+1)<<subBucketBits+int(us>>exponent)&(subBuckets-1), numLatencyBuckets-1)
}

// bucketUpperBound returns the exclusive upper bound of a histogram bucket.
func bucketUpperBound(bucket int) time.Duration {
	if bucket < subBuckets {
		return time.Duration(bucket+1) * time.Microsecond
	}
	exponent := bucket>>subBucketBits - 1
	return time.Duration(uint64(subBuckets+bucket&(subBuckets-1)+1)<<exponent) * time.Microsecond
}

// ObserveLatency records the latency of a short client request. It is lock-free.
func (b *Budget) ObserveLatency(latency time.Duration) {
	b.latencyCounts[latencyBucket(latency)].Add(1)
}

// ReportPeerClientsSlow records that repair driven by this node is slowing down a peer's clients.
func (b *Budget) ReportPeerClientsSlow() { b.peerClientsSlow.Store(true) }

// RecordPeerRepairRead records that this node read data for a peer's background job, which counts as repair
// activity. It returns the result of ClientLoad. The caller includes that result in its reply, so
// that the peer can slow down.
func (b *Budget) RecordPeerRepairRead() Load {
	b.repairRanSinceTick.Store(true)
	return b.ClientLoad()
}

// RepairRate returns the current repair rate limit in bytes per second.
func (b *Budget) RepairRate() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.throttle.rate
}

// RunThrottle samples client latency and adjusts the throttle until ctx is done.
func (b *Budget) RunThrottle(ctx context.Context) {
	for workers.Sleep(ctx, tickInterval) {
		b.tick()
	}
}

// tick adds the latencies recorded since the last tick to the current sample. If the sample is
// complete or a peer reported slow clients, it updates the throttle.
func (b *Budget) tick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.repairRanInSample = b.repairRanSinceTick.Swap(false) || len(b.antiEntropySem) > 0 || b.repairRanInSample
	total, recent := 0, 0
	for i := range b.latencyCounts {
		count := b.latencyCounts[i].Swap(0)
		b.sampleHistogram[i] += count
		total, recent = total+int(b.sampleHistogram[i]), recent+int(count)
	}
	b.recentRequests.Store(int64(recent))
	volume := b.volumeSinceTick.Swap(0)
	b.recentVolume.Store(volume)
	b.sampleVolume += int(volume)
	b.sampleAgeTicks++
	remoteSlow := b.peerClientsSlow.Swap(false)
	isFull := total >= targetSampleRequests || total == 0 && b.sampleVolume >= targetSampleRequests
	if !isFull && b.sampleAgeTicks < maxSampleTicks && !remoteSlow {
		return
	}
	s := latencySample{
		p99: b.slowestAfterLocked(total / 100), secondSlowest: b.slowestAfterLocked(1),
		requests: total, volume: b.sampleVolume, repairIdle: !b.repairRanInSample, peerClientsSlow: remoteSlow,
	}
	b.sampleHistogram, b.sampleVolume, b.sampleAgeTicks, b.repairRanInSample = [numLatencyBuckets]uint32{}, 0, 0, false
	b.clientLatencyHigh.Store(b.throttle.observe(s))
	if b.throttle.rate >= b.throttle.maxRate {
		b.adaptiveLimiter.SetLimit(rate.Inf)
	} else {
		b.adaptiveLimiter.SetLimit(rate.Limit(b.throttle.rate))
	}
}

// slowestAfterLocked returns the highest latency in the current sample, apart from the n highest.
func (b *Budget) slowestAfterLocked(n int) time.Duration {
	for i := numLatencyBuckets - 1; i >= 0; i-- {
		if n -= int(b.sampleHistogram[i]); n < 0 {
			return bucketUpperBound(i)
		}
	}
	return 0
}
