package client

import (
	"cmp"
	"context"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Set writes one value, and replaces all versions of the item: the node that takes the call reads the item at a quorum, or at R
// if no quorum answers, and replaces what it finds. So a single writer never creates siblings. If several clients write the item at the same moment, their values become
// siblings. A value that another client wrote before that is replaced, although nobody has read it: use Update to make a new value from
// the current one. Options: as for Put, and R; with WithContext, Set does the same as Put. If the version of the nodes does not support Set,
// the error matches ErrUnsupported.
func (c *Client) Set(ctx context.Context, bucket string, key Key, value []byte, opts ...CallOption) (*Written, error) {
	o := setOptions.parse(opts)
	if o.context.IsZero() {
		o.context = allThere
	}
	return c.put(ctx, "set", bucket, key, value, &o)
}

// allThere is the context that stands for whatever a quorum read returns now.
var allThere = Context{token: "*"}

// Put writes one value. Without WithContext the value becomes a sibling of all versions that exist. Set replaces them.
// Options: W or Consistency, Sloppy, Strict, WithDurability, TTL, NoTTL, Timeout, WithContext, WithRequestID,
// WithExplain; in linear buckets also a condition (IfAbsent, IfVersion, ...) and WithFence.
func (c *Client) Put(ctx context.Context, bucket string, key Key, value []byte, opts ...CallOption) (*Written, error) {
	o := putOptions.parse(opts)
	return c.put(ctx, "put", bucket, key, value, &o)
}

func (c *Client) put(ctx context.Context, name, bucket string, key Key, value []byte, o *callOptions) (*Written, error) {
	if o.changes() {
		_, written, err := c.change(ctx, name, bucket, key, o, &pb.ChangeRequest{Action: &pb.ChangeRequest_Put{Put: value}, Ttl: o.ttl})
		return written, err
	}
	op := writeCall(name, bucket, key, len(value), o)
	op.coversAll = o.context == allThere
	op.refused = cmp.Or(op.refused, refuseTTL(o.ttl))
	reply, id, err := invokeWrite(ctx, c, op, o, func(id RequestID) sender[*pb.PutResponse] {
		request := &pb.PutRequest{
			Bucket: bucket, Key: key.proto(), Value: value,
			Context: o.context.Bytes(), RequestId: id[:], Options: o.write(c.datacenter), Ttl: o.ttl,
		}
		return func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.PutResponse, error) {
			return e.sendPut(ctx, request, opts...)
		}
	})
	if err != nil {
		return nil, err
	}
	c.clock.wrote(reply.GetDot())
	return writtenFromPut(id, reply), nil
}

// Delete deletes an item. Without WithContext it deletes the versions that it reads, as Set does. It is not an error if the item
// does not exist. Options: as for Set, except TTL and NoTTL.
func (c *Client) Delete(ctx context.Context, bucket string, key Key, opts ...CallOption) (*Written, error) {
	o := deleteOptions.parse(opts)
	if o.changes() {
		_, written, err := c.change(ctx, "delete", bucket, key, &o, &pb.ChangeRequest{Action: &pb.ChangeRequest_Delete{Delete: true}})
		return written, err
	}
	op := writeCall("delete", bucket, key, 0, &o)
	reply, id, err := invokeWrite(ctx, c, op, &o, func(id RequestID) sender[*pb.DeleteResponse] {
		request := &pb.DeleteRequest{
			Bucket: bucket, Key: key.proto(),
			Context: o.context.Bytes(), RequestId: id[:], Options: o.write(c.datacenter),
		}
		return func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.DeleteResponse, error) {
			return e.sendDelete(ctx, request, opts...)
		}
	})
	if err != nil {
		return nil, err
	}
	c.clock.wrote(reply.GetDot())
	return writtenFromProto(id, reply), nil
}

// Get reads one item, with all its siblings. It is not an error if the item does not exist: see Result.Found.
// Options: R or Consistency, Sloppy, Strict, Timeout, WithResolver, WithExplain.
func (c *Client) Get(ctx context.Context, bucket string, key Key, opts ...CallOption) (res *Result, err error) {
	o := getOptions.parse(opts)
	to := target{bucket: bucket, partition: key.Partition, spread: true}
	op := call{op: "get", to: to, timeout: o.timeout, patience: patience(0), hedge: true, refused: o.refusedRead()}
	ctx, w := c.watch(ctx, &op)
	defer func() { w.end(ctx, err) }()
	reply := c.getOwn(ctx, bucket, key, &o, &op)
	if reply == nil {
		request := &pb.GetRequest{Bucket: bucket, Key: key.proto(), Options: o.read(c.datacenter)}
		reply, err = carryOut(ctx, c, op, func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.GetResponse, error) {
			return e.sendGet(ctx, request, opts...)
		})
	}
	if err != nil {
		return nil, err
	}
	return c.resolverOf(bucket, &o).result("get", key, resultFromProto(reply))
}

// writeCall is a put or a delete of one item. All of an item's writes go to the same live owner, which
// orders them under one latch; bytes is the size of the value.
func writeCall(op, bucket string, key Key, bytes int, o *callOptions) call {
	return call{
		op: op, kind: kindWrite, timeout: o.timeout, patience: patience(bytes), repeated: !o.requestID.IsZero(),
		to: target{bucket: bucket, partition: key.Partition}, refused: cmp.Or(o.refusedWrite(), refuseRequestID(o.requestID)),
	}
}

// requestID returns the id of the options, or draws one.
func (c *Client) requestID(o *callOptions) (RequestID, error) {
	if !o.requestID.IsZero() {
		return o.requestID, nil
	}
	return c.NewRequestID()
}
