package dynamodb

import (
	"context"
	"errors"
	"net/http"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/nodehttp"
	"github.com/starling-db/starling/node/dynamodb/sigv4"
)

// readSignedBody reads the request body and verifies the signature, if the node requires one. Calls
// to Starling's own API with the returned context have the permissions of the signing user.
func (r *request) readSignedBody(op operation) (context.Context, []byte, error) {
	ctx := r.http.Context()
	if !r.node.RequiresCredentials(ctx) {
		body, err := r.readBody(ctx, op.maxBodyBytes)
		return ctx, body, err
	}
	signature, err := sigv4.Parse(r.http, time.Now())
	if err != nil {
		return nil, nil, r.rejectSignature(err)
	}
	// Check the key ID before reading the body, so that a caller without a known key cannot reserve
	// memory.
	key, err := r.node.LookUpAccessKey(ctx, signature.KeyID)
	if err != nil {
		return nil, nil, err
	}
	body, err := r.readBody(ctx, op.maxBodyBytes)
	if err != nil {
		return nil, nil, err
	}
	if err := signature.Verify(key.Secret.Reveal(), body); err != nil {
		return nil, nil, r.rejectSignature(err)
	}
	r.accessKeyID = signature.KeyID
	ctx = metadata.NewIncomingContext(ctx, metadata.MD{"authorization": {"Bearer " + key.Token.Reveal()}})
	return ctx, body, r.node.CheckAccess(ctx, "POST /")
}

func (r *request) rejectSignature(cause error) error {
	r.node.RecordBadSignature(r.http.Context(), cause)
	switch {
	case errors.Is(cause, sigv4.ErrUnsigned):
		return errorf(missingCredentials, "%v", cause)
	case errors.Is(cause, sigv4.ErrIncomplete):
		return errorf(incompleteSignature, "%v", cause)
	}
	return errorf(invalidSignature, "%v", cause)
}

func (r *request) readBody(ctx context.Context, limit int64) ([]byte, error) {
	if encoding := r.http.Header.Get("Content-Encoding"); encoding != "" && encoding != "amz-1.0" && encoding != "identity" {
		return nil, invalidf("%s", unsupportedMessage("Content-Encoding", encoding))
	}
	body, err := nodehttp.ReadBody(r.w, r.http, time.Now().Add(bodyIOTimeout), limit, jsonMemoryFactor,
		func(size int64) error { return r.reserveMemory(ctx, r.node.Bodies, &r.bodyQuota, size) })
	if _, fromNode := status.FromError(err); err == nil || fromNode {
		return body, err
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, invalidf("the request exceeds the limit of %d bytes", limit).
			withStatus(http.StatusRequestEntityTooLarge)
	}
	return nil, unavailablef("failed to read the request body: %v", err)
}
