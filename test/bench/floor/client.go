package main

import (
	"context"
	"errors"
	"sync"

	"github.com/starling-db/starling/test/bench/others"
)

// client spreads requests over all nodes, with one connection to each.
type client struct {
	conns []*conn
	// directReads makes the client read two replicas itself instead of using a coordinator.
	directReads bool
	readers     sync.WaitGroup
}

// openBaselineStore connects to the nodes.
func openBaselineStore(ctx context.Context, addrs []string, direct bool) (*others.Store, error) {
	c := &client{directReads: direct}
	for _, addr := range addrs {
		node, err := dial(ctx, addr)
		if err != nil {
			return nil, errors.Join(err, c.close())
		}
		c.conns = append(c.conns, node)
		c.readers.Go(func() { node.serve(func(*flushSet, *conn, frame) {}) })
	}
	return &others.Store{Get: c.get, Put: c.put, Close: c.close}, nil
}

func (c *client) close() (err error) {
	for _, node := range c.conns {
		err = errors.Join(err, node.Close())
	}
	c.readers.Wait()
	return err
}

func (c *client) put(ctx context.Context, caller int, key, value []byte) error {
	_, err := awaitReply(ctx, c.request(caller, frame{kind: kindPut, key: key, value: value}))
	return err
}

func (c *client) get(ctx context.Context, caller int, key []byte) ([]byte, error) {
	if c.directReads {
		whole, other := c.request(caller, frame{kind: kindReplicaRead, key: key}),
			c.request(caller+1, frame{kind: kindReplicaVersion, key: key})
		one, err := awaitReply(ctx, whole)
		if err != nil {
			return nil, err
		}
		two, err := awaitReply(ctx, other)
		if err != nil || one.version >= two.version {
			return one.value, err
		}
	}
	f, err := awaitReply(ctx, c.request(caller, frame{kind: kindGet, key: key}))
	return f.value, err
}

func (c *client) request(node int, f frame) <-chan frame {
	reply, t := make(chan frame, 1), new(flushSet)
	c.conns[node%len(c.conns)].request(t, f, func(_ *flushSet, f frame) {
		f.value = append([]byte(nil), f.value...)
		reply <- f
	})
	t.flush()
	return reply
}

func awaitReply(ctx context.Context, reply <-chan frame) (frame, error) {
	select {
	case f := <-reply:
		return f, nil
	case <-ctx.Done():
		return frame{}, ctx.Err()
	}
}
