package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
)

// Frame kinds.
const (
	kindGet            = iota + 1 // quorum read, sent by clients
	kindPut                       // quorum write, sent by clients
	kindReplicaRead               // read the local replica
	kindReplicaVersion            // read the version of the local replica
	kindReplicaWrite              // write the local replica
	kindReply
)

// headerSize is the size of a frame header: remaining length (4 bytes), kind (1), ID (8), version
// (8) and key length (2). The key and value follow.
const headerSize = 23

// maxFrameBytes limits the memory that a reader allocates for one frame.
const maxFrameBytes = 32 << 20

// frame is a request or a reply. The key and value of a received frame are valid only until the
// next frame is read.
type frame struct {
	kind       byte
	id         uint64
	version    uint64
	key, value []byte
}

// conn is a connection on which either end can send requests. Frames are buffered until the next
// flush, and are then written together.
type conn struct {
	net.Conn

	mu                sync.Mutex
	sendBuf, spareBuf []byte
	flushing          bool
	lastID            uint64
	replyCallbacks    map[uint64]func(*flushSet, frame)
}

func newConn(c net.Conn) *conn {
	return &conn{Conn: c, replyCallbacks: make(map[uint64]func(*flushSet, frame))}
}

// flushSet collects the connections that a goroutine must flush before it next blocks.
type flushSet struct{ conns []*conn }

func (t *flushSet) add(c *conn) {
	if n := len(t.conns); n == 0 || t.conns[n-1] != c {
		t.conns = append(t.conns, c)
	}
}

func (t *flushSet) flush() {
	for _, c := range t.conns {
		c.flush()
	}
	t.conns = t.conns[:0]
}

// send buffers a frame.
func (c *conn) send(t *flushSet, f frame) {
	c.mu.Lock()
	c.append(f)
	c.mu.Unlock()
	t.add(c)
}

// request buffers a request. done receives the reply on the connection's reader goroutine.
func (c *conn) request(t *flushSet, f frame, done func(*flushSet, frame)) {
	c.mu.Lock()
	c.lastID++
	f.id = c.lastID
	c.replyCallbacks[f.id] = done
	c.append(f)
	c.mu.Unlock()
	t.add(c)
}

func (c *conn) append(f frame) {
	b := binary.BigEndian.AppendUint32(c.sendBuf, uint32(headerSize-4+len(f.key)+len(f.value)))
	b = append(b, f.kind)
	b = binary.BigEndian.AppendUint64(b, f.id)
	b = binary.BigEndian.AppendUint64(b, f.version)
	b = binary.BigEndian.AppendUint16(b, uint16(len(f.key)))
	c.sendBuf = append(append(b, f.key...), f.value...)
}

// flush writes the buffered frames. If another goroutine is already flushing, it writes them
// instead.
func (c *conn) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.flushing {
		return
	}
	c.flushing = true
	for len(c.sendBuf) > 0 {
		b := c.sendBuf
		c.sendBuf = c.spareBuf[:0]
		c.mu.Unlock()
		_, err := c.Write(b)
		c.mu.Lock()
		c.spareBuf = b
		if err != nil {
			_ = c.Close() // the reader sees the error
			break
		}
	}
	c.flushing = false
}

// serve reads frames until the connection closes. It passes replies to their callbacks and requests
// to handle.
func (c *conn) serve(handle func(*flushSet, *conn, frame)) {
	defer func() { _ = c.Close() }()
	r, buf, t := bufio.NewReaderSize(c, 64<<10), []byte(nil), new(flushSet)
	defer t.flush()
	for {
		if !frameBuffered(r) {
			runtime.Gosched() // let other goroutines add frames to the same batch
			t.flush()
		}
		f, err := readFrame(r, &buf)
		if err != nil {
			return // callers that wait for replies time out
		}
		if f.kind != kindReply {
			handle(t, c, f)
			continue
		}
		c.mu.Lock()
		done := c.replyCallbacks[f.id]
		delete(c.replyCallbacks, f.id)
		c.mu.Unlock()
		if done != nil {
			done(t, f)
		}
	}
}

// frameBuffered reports whether the next frame can be read without blocking.
func frameBuffered(r *bufio.Reader) bool {
	if r.Buffered() < headerSize {
		return false
	}
	b, err := r.Peek(4)
	return err == nil && r.Buffered() >= 4+int(binary.BigEndian.Uint32(b))
}

// readFrame reads a frame into buf, which it grows as needed.
func readFrame(r *bufio.Reader, buf *[]byte) (frame, error) {
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return frame{}, err
	}
	size := int(binary.BigEndian.Uint32(length[:]))
	if size < headerSize-4 || size > maxFrameBytes {
		return frame{}, fmt.Errorf("a frame of %d bytes", size)
	}
	if cap(*buf) < size {
		*buf = make([]byte, size)
	}
	b := (*buf)[:size]
	if _, err := io.ReadFull(r, b); err != nil {
		return frame{}, err
	}
	f := frame{kind: b[0], id: binary.BigEndian.Uint64(b[1:]), version: binary.BigEndian.Uint64(b[9:])}
	rest, key := b[headerSize-4:], int(binary.BigEndian.Uint16(b[17:]))
	if key > len(rest) {
		return frame{}, fmt.Errorf("a key of %d bytes in a frame of %d", key, size)
	}
	f.key, f.value = rest[:key], rest[key:]
	return f, nil
}
