package memnet

import (
	"net"
	"os"
	"slices"
	"sync"
	"time"
)

// windowBytes is the number of buffered bytes per direction at which writers block.
const windowBytes = 1 << 20

// stream is one direction of a connection. It is a FIFO queue of written chunks, each of which
// becomes readable at its simulated arrival time.
type stream struct {
	network *Network
	link    link
	// isScheduled is set while the stream waits for a bottleneck. The network's mutex guards it.
	isScheduled bool

	mu                          sync.Mutex
	unsent                      []byte // the send buffer; used only in front of a bottleneck
	chunks                      []chunk
	bufferedBytes               int
	lastArrival                 time.Time     // arrival time of the newest chunk; keeps FIFO order
	closeErr                    error         // nil until the writer closes; reads return it after the last chunk
	resetErr                    error         // set by a connection reset; all reads and writes then return it
	readerClosed                bool          // the reader has closed, so writes are discarded
	wake                        chan struct{} // closed and replaced to wake readers and writers
	readDeadline, writeDeadline time.Time     // zero means no deadline
}

type chunk struct {
	arrival time.Time
	data    []byte
}

func newStream(n *Network, l link) *stream {
	return &stream{network: n, link: l, wake: make(chan struct{})}
}

// notify wakes blocked readers and writers. The caller must hold s.mu.
func (s *stream) notify() {
	close(s.wake)
	s.wake = make(chan struct{})
}

func (s *stream) write(b []byte) (int, error) {
	if bottleneck, sendBufferBytes := s.network.bottleneck(s.link); bottleneck != nil {
		return s.writeThrough(bottleneck, sendBufferBytes, b)
	}
	latency := s.network.latency(s.link)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.waitForRoom(windowBytes); err != nil {
		return 0, err
	}
	if !s.readerClosed {
		s.bufferedBytes += len(b)
		s.addChunk(time.Now().Add(latency), slices.Clone(b))
	}
	return len(b), nil
}

// writeThrough copies b to the send buffer as fast as the bottleneck empties it.
func (s *stream) writeThrough(bottleneck *Bottleneck, sendBufferBytes int, b []byte) (written int, err error) {
	for piece := range slices.Chunk(b, sendBufferBytes/2) {
		s.mu.Lock()
		if err = s.waitForRoom(sendBufferBytes); err == nil && !s.readerClosed {
			s.bufferedBytes += len(piece)
			s.unsent = append(s.unsent, piece...)
		}
		s.mu.Unlock()
		if err != nil {
			return written, err
		}
		written += len(piece)
		bottleneck.schedule(s)
	}
	return written, nil
}

// waitForRoom waits until the window and the send buffer both have room. The caller must hold s.mu,
// which is released meanwhile.
func (s *stream) waitForRoom(sendBufferBytes int) error {
	for {
		switch {
		case s.resetErr != nil:
			return s.resetErr
		case s.closeErr != nil:
			return net.ErrClosed
		case s.bufferedBytes < windowBytes && len(s.unsent) < sendBufferBytes:
			return nil
		}
		wake, deadline := s.wake, s.writeDeadline
		s.mu.Unlock()
		err := waitForWakeup(deadline, time.Time{}, wake, nil)
		s.mu.Lock()
		if err != nil {
			return err
		}
	}
}

// sendSegment moves up to maxBytes from the send buffer to the bottleneck's queue, and reports whether
// more remain. The caller must hold the network's mutex.
func (s *stream) sendSegment(b *Bottleneck, maxBytes int, latency time.Duration) (more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if size := min(maxBytes, len(s.unsent)); size > 0 {
		s.addChunk(b.enqueue(size).Add(latency), s.unsent[:size])
		s.unsent = s.unsent[size:]
	}
	return len(s.unsent) > 0
}

// addChunk makes data readable at the given time, but not before earlier chunks. The caller must hold s.mu.
func (s *stream) addChunk(arrival time.Time, data []byte) {
	if arrival.After(s.lastArrival) {
		s.lastArrival = arrival
	}
	s.chunks = append(s.chunks, chunk{s.lastArrival, data})
	s.notify()
}

func (s *stream) read(b []byte) (int, error) {
	for {
		cut, linkChanged := s.network.isCut(s.link)
		s.mu.Lock()
		if s.resetErr != nil {
			defer s.mu.Unlock()
			return 0, s.resetErr
		}
		if s.readerClosed {
			defer s.mu.Unlock()
			return 0, net.ErrClosed
		}
		var next time.Time
		if !cut {
			linkChanged = nil
			if len(s.chunks) == 0 && len(s.unsent) == 0 && s.closeErr != nil {
				defer s.mu.Unlock()
				return 0, s.closeErr
			}
			if len(s.chunks) > 0 {
				if next = s.chunks[0].arrival; !next.After(time.Now()) {
					defer s.mu.Unlock()
					return s.readArrived(b), nil
				}
			}
		}
		wake, deadline := s.wake, s.readDeadline
		s.mu.Unlock()
		if err := waitForWakeup(deadline, next, wake, linkChanged); err != nil {
			return 0, err
		}
	}
}

// readArrived consumes the bytes that have arrived, copying them into b. The caller must hold s.mu.
func (s *stream) readArrived(b []byte) (n int) {
	now := time.Now()
	for n < len(b) && len(s.chunks) > 0 && !s.chunks[0].arrival.After(now) {
		first := &s.chunks[0]
		k := copy(b[n:], first.data)
		n += k
		if first.data = first.data[k:]; len(first.data) == 0 {
			s.chunks = s.chunks[1:]
		}
	}
	if s.bufferedBytes >= windowBytes {
		s.notify()
	}
	s.bufferedBytes -= n
	return n
}

// waitForWakeup blocks until wake or linkChanged is closed, or the clock reaches the until argument. It
// returns os.ErrDeadlineExceeded if deadline passes first. Zero times are ignored.
func waitForWakeup(deadline, until time.Time, wake, linkChanged <-chan struct{}) error {
	var timer <-chan time.Time
	at := until
	if !deadline.IsZero() && (at.IsZero() || deadline.Before(at)) {
		at = deadline
	}
	if !at.IsZero() {
		t := time.NewTimer(time.Until(at))
		defer t.Stop()
		timer = t.C
	}
	select {
	case <-wake:
	case <-linkChanged:
	case <-timer:
		if !deadline.IsZero() && !time.Now().Before(deadline) {
			return os.ErrDeadlineExceeded
		}
	}
	return nil
}

// closeWrite makes reads return err after the buffered data.
func (s *stream) closeWrite(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closeErr == nil {
		s.closeErr = err
		s.notify()
	}
}

// closeRead closes the reading end. Later writes succeed and are discarded: as with TCP, the writer
// learns of the close when it reads from the opposite stream. If writes failed instead, a gRPC
// client whose read is blocked would retry in a busy loop, and synctest's clock would never
// advance.
func (s *stream) closeRead() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readerClosed = true
	s.unsent, s.chunks, s.bufferedBytes = nil, nil, 0
	s.notify()
}

// fail discards the buffered data and makes all reads and writes return err.
func (s *stream) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resetErr == nil {
		s.resetErr = err
		s.unsent, s.chunks, s.bufferedBytes = nil, nil, 0
		s.notify()
	}
}

func (s *stream) setReadDeadline(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readDeadline = t
	s.notify()
}

func (s *stream) setWriteDeadline(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writeDeadline = t
	s.notify()
}
