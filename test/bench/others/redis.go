package others

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
)

// OpenRedis connects to a replicated Redis, whose primary is addrs[0] and serves all reads. A write is
// acknowledged once the primary has synced it and a replica has received it. Each worker has its
// own connection, because WAIT applies per connection.
func OpenRedis(ctx context.Context, addrs []string, callers int) (*Store, error) {
	conns := make([]*redisConn, 0, callers)
	closeAll := func() (err error) {
		for _, c := range conns {
			c.stopAutoClose()
			err = errors.Join(err, c.conn.Close())
		}
		return err
	}
	for range callers {
		c, err := dialRedis(ctx, addrs[0])
		if err != nil {
			return nil, errors.Join(err, closeAll())
		}
		conns = append(conns, c)
	}
	return &Store{
		Get: func(_ context.Context, caller int, key []byte) ([]byte, error) {
			c := conns[caller]
			c.appendCommand("GET", key)
			return c.readReply(c.send())
		},
		Put: func(_ context.Context, caller int, key, value []byte) error {
			return conns[caller].write("SET", key, value)
		},
		PutPair: func(_ context.Context, caller int, a, b, value []byte) error {
			return conns[caller].write("MSET", a, value, b, value)
		},
		PutInGroup: func(_ context.Context, caller int, group, name string, value []byte) error {
			return conns[caller].write("HSET", []byte(group), []byte(name), value)
		},
		ReadGroup: func(_ context.Context, caller int, group string) (int, error) { return conns[caller].readHash(group) },
		Close:     closeAll,
	}, nil
}

// RedisPipeline is a connection that writes many keys in one round trip. It is not safe for
// concurrent use.
type RedisPipeline struct{ c *redisConn }

// DialRedisPipeline connects to a Redis primary. Canceling ctx closes the connection.
func DialRedisPipeline(ctx context.Context, addr string) (*RedisPipeline, error) {
	c, err := dialRedis(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &RedisPipeline{c}, nil
}

// Put sets each key to the value with the same index, and waits until the given number of replicas
// have received the writes. After an error, the caller must close the pipeline.
func (p *RedisPipeline) Put(keys, values [][]byte, replicas int) error {
	for i := range keys {
		p.c.appendCommand("SET", keys[i], values[i])
	}
	p.c.appendCommand("WAIT", []byte(strconv.Itoa(replicas)), []byte("30000"))
	err := p.c.send()
	for range keys {
		_, err = p.c.readReply(err)
	}
	reply, err := p.c.readReply(err)
	if err != nil {
		return err
	}
	if got, err := strconv.Atoi(string(reply)); err != nil || got < replicas {
		return fmt.Errorf("redis: %s replicas received the writes, want %d", reply, replicas)
	}
	return nil
}

// Close closes the connection.
func (p *RedisPipeline) Close() error {
	p.c.stopAutoClose()
	return p.c.conn.Close()
}

type redisConn struct {
	conn          net.Conn
	r             *bufio.Reader
	sendBuf       []byte
	stopAutoClose func() bool
}

func dialRedis(ctx context.Context, addr string) (*redisConn, error) {
	var c net.Conn
	err := RetryUntilReady(ctx, func(ctx context.Context) (err error) {
		c, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	return &redisConn{conn: c, r: bufio.NewReader(c), stopAutoClose: stop}, nil
}

// readHash reads all fields of a hash with their values, and returns their number.
func (c *redisConn) readHash(key string) (int, error) {
	c.appendCommand("HGETALL", []byte(key))
	header, err := c.readReply(c.send())
	if err != nil {
		return 0, err
	}
	length, err := strconv.Atoi(string(header))
	for i := 0; i < length && err == nil; i++ {
		_, err = c.readReply(nil)
	}
	return length / 2, err
}

// write pipelines a command with a WAIT for one replica.
func (c *redisConn) write(command string, args ...[]byte) error {
	c.appendCommand(command, args...)
	c.appendCommand("WAIT", []byte("1"), []byte("10000"))
	_, err := c.readReply(c.send())
	replicas, waitErr := c.readReply(err)
	if err := errors.Join(err, waitErr); err != nil {
		return err
	}
	if string(replicas) == "0" {
		return errors.New("no replica has the write")
	}
	return nil
}

// appendCommand appends a command to the send buffer.
func (c *redisConn) appendCommand(name string, args ...[]byte) {
	c.sendBuf = fmt.Appendf(c.sendBuf, "*%d\r\n$%d\r\n%s\r\n", 1+len(args), len(name), name)
	for _, a := range args {
		c.sendBuf = append(strconv.AppendInt(append(c.sendBuf, '$'), int64(len(a)), 10), "\r\n"...)
		c.sendBuf = append(append(c.sendBuf, a...), "\r\n"...)
	}
}

func (c *redisConn) send() error {
	_, err := c.conn.Write(c.sendBuf)
	c.sendBuf = c.sendBuf[:0]
	return err
}

// maxReplyBytes limits the memory that a reader allocates for one reply.
const maxReplyBytes = 32 << 20

// readReply reads a status, an integer, the length of an array, or a value, which is nil for a missing key.
// If it is passed an error from an earlier step, it returns that error without reading.
func (c *redisConn) readReply(prevErr error) ([]byte, error) {
	if prevErr != nil {
		return nil, prevErr
	}
	line, err := c.r.ReadSlice('\n')
	if err != nil {
		return nil, err
	}
	if len(line) < 3 {
		return nil, fmt.Errorf("redis: reply %q", line)
	}
	kind, text := line[0], line[1:len(line)-2]
	switch kind {
	case '+', ':', '*':
		return append([]byte(nil), text...), nil
	case '-':
		return nil, fmt.Errorf("redis: %s", text)
	case '$':
		size, err := strconv.Atoi(string(text))
		if err != nil || size < 0 {
			return nil, err // -1: no value
		}
		if size > maxReplyBytes {
			return nil, fmt.Errorf("redis: a reply of %d bytes exceeds the limit of %d", size, maxReplyBytes)
		}
		value := make([]byte, size+2)
		_, err = io.ReadFull(c.r, value)
		return value[:size], err
	}
	return nil, fmt.Errorf("redis: reply %q", line)
}
