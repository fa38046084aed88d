package transport

import "sync/atomic"

// linkCounters holds the metrics of one connection to a peer. Reconnecting does not reset them.
type linkCounters struct {
	connects, overloads, frames, requests, bytesSent, bytesReceived, bytesSaved atomic.Uint64
}

// Stats aggregates either the latency-sensitive or the bulk connections of a Pool. Counters are
// cumulative since the pool was created.
type Stats struct {
	// Streams is the number of open or connecting streams.
	Streams int
	// Queued and InFlight count the requests waiting to be sent and waiting for a reply.
	// OutstandingBytes is their total size.
	Queued, InFlight, OutstandingBytes int

	// Connects counts completed handshakes, including reconnections.
	Connects uint64
	// Overloads counts calls shed because the queue was full.
	Overloads uint64
	// Frames and Requests count the frames and requests sent. Their ratio is the mean batch size.
	Frames, Requests uint64
	// BytesSent and BytesReceived are the total sizes of request frames and reply frames, without
	// compression. BytesSaved is the number of those bytes that compression kept off the network.
	BytesSent, BytesReceived, BytesSaved uint64
}

// Stats returns the statistics of the bulk and background links if bulk is true, and otherwise of
// the latency-sensitive links.
func (p *Pool) Stats(bulk bool) (st Stats) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, l := range p.links {
		if (key.class != requestClass) != bulk {
			continue
		}
		c := &l.counters
		st.Connects += c.connects.Load()
		st.Overloads += c.overloads.Load()
		st.Frames += c.frames.Load()
		st.Requests += c.requests.Load()
		st.BytesSent += c.bytesSent.Load()
		st.BytesReceived += c.bytesReceived.Load()
		st.BytesSaved += c.bytesSaved.Load()
		if s := l.currentStream; s != nil {
			s.mu.Lock()
			st.Streams++
			st.Queued += len(s.queue)
			st.InFlight += len(s.inFlightCalls)
			st.OutstandingBytes += s.outstandingBytes
			s.mu.Unlock()
		}
	}
	return st
}

// ServerStats holds the statistics of a Server. Counters are cumulative since it was created.
type ServerStats struct {
	// Streams is the number of open streams. InFlight and InFlightBytes are the number and total
	// size of admitted, unanswered requests.
	Streams, InFlight, InFlightBytes int

	// HellosRefused counts streams whose handshake message (Hello) was rejected.
	HellosRefused uint64
	// Requests counts all received requests.
	Requests uint64
	// Overloads counts requests shed by the transport. Expired counts requests dropped because
	// their deadline passed before they were started or answered.
	Overloads, Expired uint64
}

type serverCounters struct {
	streams                                     atomic.Int64
	hellosRefused, requests, overloads, expired atomic.Uint64
}

// Stats returns a snapshot of the server's statistics.
func (s *Server) Stats() ServerStats {
	c := &s.counters
	s.mu.Lock()
	defer s.mu.Unlock()
	return ServerStats{
		Streams: int(c.streams.Load()), InFlight: s.inFlight, InFlightBytes: s.inFlightBytes,
		HellosRefused: c.hellosRefused.Load(), Requests: c.requests.Load(), Overloads: c.overloads.Load(),
		Expired: c.expired.Load(),
	}
}
