package others

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// OpenEtcd connects to an etcd cluster. Reads are linearizable, which is etcd's default.
func OpenEtcd(_ context.Context, addrs []string, _ int) (*Store, error) {
	return openEtcd(addrs, false)
}

// OpenEtcdTxn connects to an etcd cluster, and runs each put as a transaction that requires the
// key to exist.
func OpenEtcdTxn(_ context.Context, addrs []string, _ int) (*Store, error) {
	return openEtcd(addrs, true)
}

func openEtcd(addrs []string, transactions bool) (*Store, error) {
	var conns []*grpc.ClientConn
	closeAll := func() (err error) {
		for _, c := range conns {
			err = errors.Join(err, c.Close())
		}
		return err
	}
	for _, addr := range addrs {
		c, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return nil, errors.Join(err, closeAll())
		}
		conns = append(conns, c)
	}
	invoke := func(ctx context.Context, caller int, method string, request []byte) (reply []byte, err error) {
		err = conns[caller%len(conns)].Invoke(ctx, "/etcdserverpb.KV/"+method, request, &reply, grpc.ForceCodecV2(rawCodec{}))
		return reply, err
	}
	// The key and value are fields 1 and 2 of a PutRequest. The key is field 1 of a RangeRequest.
	call := func(ctx context.Context, caller int, method string, fields ...[]byte) (reply []byte, err error) {
		var request []byte
		for i, f := range fields {
			request = protowire.AppendTag(request, protowire.Number(i+1), protowire.BytesType)
			request = protowire.AppendBytes(request, f)
		}
		return invoke(ctx, caller, method, request)
	}
	return &Store{
		Get: func(ctx context.Context, caller int, key []byte) ([]byte, error) {
			reply, err := call(ctx, caller, "Range", key)
			return protoBytesField(protoBytesField(reply, 2), 5), err // the value of the first item
		},
		Put: func(ctx context.Context, caller int, key, value []byte) error {
			if transactions {
				reply, err := call(ctx, caller, "Txn", encodeExistsCompare(key), encodePutOp(key, value))
				if err == nil && !txnSucceeded(reply) {
					err = errors.New("the item does not exist")
				}
				return err
			}
			_, err := call(ctx, caller, "Put", key, value)
			return err
		},
		PutPair: func(ctx context.Context, caller int, a, b, value []byte) error {
			var request []byte
			for _, key := range [][]byte{a, b} { // field 2 lists the operations
				request = protowire.AppendBytes(protowire.AppendTag(request, 2, protowire.BytesType), encodePutOp(key, value))
			}
			reply, err := invoke(ctx, caller, "Txn", request)
			if err == nil && !txnSucceeded(reply) {
				err = errors.New("the transaction failed")
			}
			return err
		},
		PutInGroup: func(ctx context.Context, caller int, group, name string, value []byte) error {
			_, err := call(ctx, caller, "Put", []byte(group+"/"+name), value)
			return err
		},
		ReadGroup: func(ctx context.Context, caller int, group string) (int, error) {
			reply, err := call(ctx, caller, "Range", []byte(group+"/"), []byte(group+"0")) // '0' follows '/'
			return countProtoFields(reply, 2), err
		},
		Close: closeAll,
	}, nil
}

// encodeExistsCompare encodes a Compare that requires create_revision > 0.
func encodeExistsCompare(key []byte) []byte {
	const greater, createRevision = 1, 1
	b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), greater)
	b = protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), createRevision)
	return protowire.AppendBytes(protowire.AppendTag(b, 3, protowire.BytesType), key)
}

// encodePutOp encodes a RequestOp that holds a put.
func encodePutOp(key, value []byte) []byte {
	put := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), key)
	put = protowire.AppendBytes(protowire.AppendTag(put, 2, protowire.BytesType), value)
	return protowire.AppendBytes(protowire.AppendTag(nil, 2, protowire.BytesType), put)
}

// txnSucceeded decodes TxnResponse.txnSucceeded, which follows the header.
func txnSucceeded(reply []byte) bool {
	number, kind, size := protowire.ConsumeTag(reply)
	if number != 1 || size < 0 {
		return false
	}
	header := protowire.ConsumeFieldValue(number, kind, reply[size:])
	if header < 0 {
		return false
	}
	number, _, tag := protowire.ConsumeTag(reply[size+header:])
	return number == 2 && tag > 0 && reply[size+header+tag] == 1
}

// protoBytesField returns the first length-delimited field with the given number, or nil.
func protoBytesField(message []byte, number protowire.Number) []byte {
	for len(message) > 0 {
		n, kind, size := protowire.ConsumeTag(message)
		if size < 0 {
			return nil
		}
		message = message[size:]
		if n == number && kind == protowire.BytesType {
			found, _ := protowire.ConsumeBytes(message)
			return found
		}
		if size = protowire.ConsumeFieldValue(n, kind, message); size < 0 {
			return nil
		}
		message = message[size:]
	}
	return nil
}

// countProtoFields returns how often a message has the field with the given number.
func countProtoFields(message []byte, number protowire.Number) (count int) {
	for {
		n, _, size := protowire.ConsumeField(message)
		if size < 0 {
			return count
		}
		if message = message[size:]; n == number {
			count++
		}
	}
}

// rawCodec is a gRPC codec for messages that are already encoded.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}
