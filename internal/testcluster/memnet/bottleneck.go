package memnet

import "time"

const (
	// queueDelay is how long the queue of a bottleneck grows. Streams keep it that full, as TCP does,
	// and packets are dropped only if they would wait twice as long.
	queueDelay = 50 * time.Millisecond
	// segmentDuration is how long one stream may use a bottleneck before the next has its turn.
	segmentDuration = 10 * time.Millisecond
	minSegmentBytes = 1460
	// minSendBufferBytes is the least that a writer may be ahead of a bottleneck.
	minSendBufferBytes = 64 << 10
)

// Bottleneck limits the bandwidth from one group of hosts to another. All their streams and packets
// share it. Streams take turns, and a writer blocks while its send buffer is full.
type Bottleneck struct {
	network *Network // its mutex guards the other fields

	bytesPerSecond int64
	idleAt         time.Time // when the last queued byte will have left
	waiting        []*stream // streams with unsent data, in the order of their turns
	timerIsSet     bool
	bytesSent      int64
}

// AddBottleneck limits the traffic from the IP addresses in from to those in to. It also applies to
// open connections, and Heal does not remove it. The rate must be positive.
func (n *Network) AddBottleneck(from, to []string, bytesPerSecond int64) *Bottleneck {
	b := &Bottleneck{network: n}
	b.SetRate(bytesPerSecond)
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, source := range from {
		for _, destination := range to {
			n.bottlenecks[newLink(source, destination)] = b
		}
	}
	return b
}

// SetRate changes the bandwidth, which must be positive.
func (b *Bottleneck) SetRate(bytesPerSecond int64) {
	if bytesPerSecond <= 0 {
		panic("memnet: the rate of a bottleneck must be positive")
	}
	b.network.mu.Lock()
	defer b.network.mu.Unlock()
	b.bytesPerSecond = bytesPerSecond
}

// BytesSent returns the bytes that have entered the bottleneck's queue, without those that are still
// in send buffers. Headers of TCP and IP are not simulated.
func (b *Bottleneck) BytesSent() int64 {
	b.network.mu.Lock()
	defer b.network.mu.Unlock()
	return b.bytesSent
}

// bytesIn returns the number of bytes that cross in the given time.
func (b *Bottleneck) bytesIn(d time.Duration) int {
	return int(float64(b.bytesPerSecond) * d.Seconds())
}

// sendBufferBytes returns how far a writer may be ahead. Like Linux, it allows one round trip's worth.
func (b *Bottleneck) sendBufferBytes(l link) int {
	return max(minSendBufferBytes, b.bytesIn(2*b.network.distances[l]+queueDelay))
}

// enqueue adds size bytes to the queue, and returns the time at which the last one leaves it.
func (b *Bottleneck) enqueue(size int) time.Time {
	if now := time.Now(); b.idleAt.Before(now) {
		b.idleAt = now
	}
	b.idleAt = b.idleAt.Add(time.Duration(int64(size) * int64(time.Second) / b.bytesPerSecond))
	b.bytesSent += int64(size)
	return b.idleAt
}

// enqueuePacket returns the delay of a packet, or false if the queue has no room for it.
func (b *Bottleneck) enqueuePacket(size int) (time.Duration, bool) {
	if time.Until(b.idleAt) > 2*queueDelay {
		return 0, false
	}
	return time.Until(b.enqueue(size)), true
}

// schedule gives turns to a stream until it has no unsent data.
func (b *Bottleneck) schedule(s *stream) {
	b.network.mu.Lock()
	defer b.network.mu.Unlock()
	if !s.isScheduled {
		s.isScheduled = true
		b.waiting = append(b.waiting, s)
	}
	b.fillQueue()
}

// fillQueue moves segments from the waiting streams to the queue while it has room. Streams on a cut
// link use no bandwidth. The caller must hold the network's mutex.
func (b *Bottleneck) fillQueue() {
	n := b.network
	for numCut := 0; numCut < len(b.waiting); {
		if backlog := time.Until(b.idleAt); backlog >= queueDelay {
			b.fillQueueAfter(backlog - queueDelay + segmentDuration)
			return
		}
		s := b.waiting[0]
		b.waiting = b.waiting[1:]
		if state := n.links[s.link]; state.Cut {
			numCut++
		} else {
			numCut = 0
			latency := n.distances[s.link] + n.latencyLocked(state)
			s.isScheduled = s.sendSegment(b, max(minSegmentBytes, b.bytesIn(segmentDuration)), latency)
		}
		if s.isScheduled {
			b.waiting = append(b.waiting, s)
		}
	}
}

func (b *Bottleneck) fillQueueAfter(d time.Duration) {
	if b.timerIsSet {
		return
	}
	b.timerIsSet = true
	time.AfterFunc(d, func() {
		b.network.mu.Lock()
		defer b.network.mu.Unlock()
		b.timerIsSet = false
		b.fillQueue()
	})
}
