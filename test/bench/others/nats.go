package others

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync"
)

// natsBucketConfig is the stream configuration that NATS clients use for a bucket with three replicas.
const natsBucketConfig = `{"name":"KV_bench","subjects":["$KV.bench.>"],"retention":"limits","max_consumers":-1,"max_msgs":-1,"max_bytes":-1,` +
	`"discard":"new","max_msgs_per_subject":1,"max_msg_size":-1,"storage":"file","num_replicas":3,"duplicate_window":120000000000,` +
	`"deny_delete":true,"allow_rollup_hdrs":true,"allow_direct":true}`

// OpenNATS opens a NATS key-value bucket, creating it if necessary. As with the official clients, any
// single replica can serve a read.
func OpenNATS(ctx context.Context, addrs []string, _ int) (*Store, error) {
	var conns []*natsConn
	closeAll := func() (err error) {
		for _, c := range conns {
			err = errors.Join(err, c.close())
		}
		return err
	}
	for _, addr := range addrs {
		c, err := dialNATS(ctx, addr)
		if err != nil {
			return nil, errors.Join(err, closeAll())
		}
		conns = append(conns, c)
	}
	err := RetryUntilReady(ctx, func(ctx context.Context) error {
		return jetStreamError(conns[0].request(ctx, "$JS.API.STREAM.CREATE.KV_bench", []byte(natsBucketConfig)))
	})
	if err != nil {
		return nil, errors.Join(err, closeAll())
	}
	return &Store{
		Get: func(ctx context.Context, caller int, key []byte) ([]byte, error) {
			return conns[caller%len(conns)].request(ctx, "$JS.API.DIRECT.GET.KV_bench.$KV.bench."+string(key), nil)
		},
		Put: func(ctx context.Context, caller int, key, value []byte) error {
			return jetStreamError(conns[caller%len(conns)].request(ctx, "$KV.bench."+string(key), value))
		},
		Close: closeAll,
	}, nil
}

// jetStreamError returns err, or else the error in a JSON response from JetStream.
func jetStreamError(answer []byte, err error) error {
	if err == nil && (len(answer) == 0 || bytes.Contains(answer, []byte(`"error":`))) {
		err = fmt.Errorf("nats: answer %q", answer)
	}
	return err
}

// natsConn is a connection shared by several workers.
type natsConn struct {
	conn          net.Conn
	stopAutoClose func() bool
	reader        sync.WaitGroup
	// inbox is the prefix of reply subjects. The request ID is the suffix.
	inbox string

	mu             sync.Mutex
	w              *bufio.Writer
	lastRequestID  uint64
	pendingReplies map[uint64]chan<- []byte
}

func dialNATS(ctx context.Context, addr string) (*natsConn, error) {
	c := &natsConn{pendingReplies: make(map[uint64]chan<- []byte)}
	err := RetryUntilReady(ctx, func(ctx context.Context) (err error) {
		c.conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	if err != nil {
		return nil, err
	}
	c.stopAutoClose = context.AfterFunc(ctx, func() { _ = c.conn.Close() })
	// The servers route replies to each other, so each connection needs a unique inbox.
	_, port, err := net.SplitHostPort(c.conn.LocalAddr().String())
	c.inbox, c.w = "_INBOX."+port+".", bufio.NewWriterSize(c.conn, 64<<10)
	hello := `CONNECT {"verbose":false,"headers":true,"no_responders":true,"protocol":1}` + "\r\nSUB " + c.inbox + "* 1\r\n"
	if _, writeErr := c.conn.Write([]byte(hello)); err != nil || writeErr != nil {
		return nil, errors.Join(err, writeErr, c.conn.Close())
	}
	c.reader.Go(c.readLoop)
	return c, nil
}

func (c *natsConn) close() error {
	c.stopAutoClose()
	err := c.conn.Close()
	c.reader.Wait()
	return err
}

// request sends a request and returns the reply's payload. A connection error surfaces only when
// ctx expires.
func (c *natsConn) request(ctx context.Context, subject string, payload []byte) ([]byte, error) {
	reply := make(chan []byte, 1)
	c.mu.Lock()
	c.lastRequestID++
	id := c.lastRequestID
	c.pendingReplies[id] = reply
	fmt.Fprintf(c.w, "PUB %s %s%d %d\r\n%s\r\n", subject, c.inbox, id, len(payload), payload)
	c.mu.Unlock()
	runtime.Gosched() // let other goroutines add requests to the same flush
	c.flush()
	select {
	case answer := <-reply:
		return answer, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *natsConn) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.w.Buffered() > 0 {
		_ = c.w.Flush() // on failure, requests wait until their contexts expire
	}
}

// readLoop dispatches replies until the connection closes.
func (c *natsConn) readLoop() {
	r := bufio.NewReaderSize(c.conn, 64<<10)
	for {
		line, err := r.ReadSlice('\n')
		if err != nil {
			return
		}
		if bytes.HasPrefix(line, []byte("PING")) {
			c.mu.Lock()
			_, _ = c.w.WriteString("PONG\r\n")
			c.mu.Unlock()
			c.flush()
			continue
		}
		id, headers, size, ok := c.parseMessageLine(string(line))
		if !ok {
			continue // not a reply, such as an INFO line
		}
		message := make([]byte, size+2)
		if _, err := io.ReadFull(r, message); err != nil {
			return
		}
		c.mu.Lock()
		reply := c.pendingReplies[id]
		delete(c.pendingReplies, id)
		c.mu.Unlock()
		if reply != nil {
			reply <- message[headers:size]
		}
	}
}

// parseMessageLine parses the first line of a message. It returns the request ID, the header size and the
// total size.
func (c *natsConn) parseMessageLine(line string) (id uint64, headers, size int, ok bool) {
	f := strings.Fields(line)
	if len(f) < 4 || f[0] != "MSG" && f[0] != "HMSG" {
		return 0, 0, 0, false
	}
	id, err := strconv.ParseUint(strings.TrimPrefix(f[1], c.inbox), 10, 64)
	size, sizeErr := strconv.Atoi(f[len(f)-1])
	if f[0] == "HMSG" {
		headers, _ = strconv.Atoi(f[len(f)-2])
	}
	return id, headers, size, err == nil && sizeErr == nil && 0 <= headers && headers <= size && size <= maxReplyBytes
}
