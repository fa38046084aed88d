package backup

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// RPCError converts a backup or restore error to an RPC error.
func RPCError(err error) error {
	switch {
	case errors.Is(err, metadata.ErrUnknownBucket):
		return rpcerr.FromBucketError(err)
	case errors.Is(err, metadata.ErrNotBootstrapped):
		return rpcerr.NotReady("%v", err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return rpcerr.From(err)
	}
	f := rpcerr.Rejected(codes.FailedPrecondition, pb.Reason_REASON_ARCHIVE, err)
	if errors.Is(err, history.ErrNotRestorable) {
		// Trim the sentinel's text, which adds nothing to the rest of the message.
		f.Code, f.Message = codes.NotFound, strings.TrimSuffix(f.Message, ": "+history.ErrNotRestorable.Error())
	}
	return f
}
