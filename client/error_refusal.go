package client

import (
	"context"
	"fmt"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/transport/frames"
)

const (
	// maxRequestBytes is the largest request that any node accepts: twice the largest configurable
	// value. A node with a lower limit refuses a request as soon as it has read its length.
	maxRequestBytes = 128 << 20
	// A request of at least largeRequestBytes declares its size in a header, so that a node that is
	// short of memory can reject it without receiving the body.
	largeRequestBytes = 1 << 20
)

// refusalInterceptor declares the size of a large request, and gives a reason to the errors with which
// gRPC refuses a request before any handler sees it. Those errors arise after gRPC has opened the call's
// stream, so without a reason they would count as unknown outcomes.
func refusalInterceptor(
	ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	request, _ := req.(proto.Message)
	size := proto.Size(request)
	if size > maxRequestBytes {
		return requestTooLargeError(size, maxRequestBytes)
	}
	if size >= largeRequestBytes {
		ctx = metadata.AppendToOutgoingContext(ctx, frames.RequestSizeHeader, strconv.Itoa(size))
	}
	if err := invoke(ctx, method, req, reply, conn, opts...); err != nil {
		return explainRefusal(err, request, size)
	}
	return nil
}

// explainRefusal returns a rejection if err proves that no node executed the request, whose encoding has
// size bytes. Otherwise it returns err. The code and the text of err are no proof, because gRPC uses
// the same ones for a reply that it cannot deliver.
func explainRefusal(err error, request proto.Message, size int) error {
	switch st := status.Convert(err); st.Code() {
	case codes.Internal:
		// A request that cannot be encoded cannot have been sent.
		if _, encodeErr := proto.Marshal(request); encodeErr != nil {
			return toStatusError(invalidOptionError(reasonInvalidArgument, "failed to encode the request: %v", encodeErr))
		}
	case codes.ResourceExhausted:
		// The refused message is identified by its exact size. Only a small request could have the same
		// size as its reply by chance.
		var refused, limit int
		_, scanErr := fmt.Sscanf(st.Message(), "grpc: received message larger than max (%d vs. %d)", &refused, &limit)
		if scanErr == nil && refused == size && size >= largeRequestBytes {
			return requestTooLargeError(size, limit)
		}
	}
	return err
}

func requestTooLargeError(size, limit int) error {
	return toStatusError(invalidOptionError(reasonValueTooLarge,
		"the request is too large: %d bytes (maximum %d)", size, limit))
}
