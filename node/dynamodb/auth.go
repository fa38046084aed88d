package dynamodb

import (
	"context"
	"errors"
	"net/http"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/node/dynamodb/sigv4"
)

// readSignedBody reads the request body and verifies the signature, if the node requires one. Calls
// to Starling's own API with the returned context have the permissions of the signing user.
func (r *request) readSignedBody(op operation) (context.Context, []byte, error) {
	ctx := r.http.Context()
	if !r.node.RequiresCredentials(ctx) {
		body, err := r.readBody(nodehttp.BodyOptions{
			MaxBytes: op.maxBodyBytes, Copies: jsonMemoryFactor, Contended: r.node.Bodies.Contended,
			Reserve: func(size int64) error { return r.reserveMemory(ctx, r.node.Bodies, &r.bodyQuota, size) },
		})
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
	quota := unverifiedQuota{api: r.api}
	defer quota.release()
	body, err := r.readBody(nodehttp.BodyOptions{
		MaxBytes: op.maxBodyBytes, Copies: 1, Contended: quota.contended,
		Reserve: func(size int64) error { return quota.reserve(ctx, r.node.AccessKeyUser(key), size) },
	})
	if err != nil {
		return nil, nil, err
	}
	if err := signature.Verify(key.Secret.Reveal(), body); err != nil {
		return nil, nil, r.rejectSignature(err)
	}
	r.accessKeyID = signature.KeyID
	ctx = metadata.NewIncomingContext(ctx, metadata.MD{"authorization": {"Bearer " + key.Token.Reveal()}})
	if err := r.node.CheckAccess(ctx, "POST /"); err != nil {
		return nil, nil, err
	}
	return ctx, body, r.reserveMemory(ctx, r.node.Bodies, &r.bodyQuota, jsonMemoryFactor*int64(len(body)))
}

// distinguishExpiredKey gives the refusal of an expired access key its own type. It applies to the result of the
// whole request, because the key may expire after its signature was verified.
func (r *request) distinguishExpiredKey(e *apiError) *apiError {
	if e.Type != unrecognizedClient {
		return e
	}
	if signature, err := sigv4.Parse(r.http, time.Now()); err == nil && r.node.IsAccessKeyExpired(signature.KeyID) {
		return errorf(expiredToken, "%s", e.Message)
	}
	return e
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

func (r *request) readBody(o nodehttp.BodyOptions) ([]byte, error) {
	if encoding := r.http.Header.Get("Content-Encoding"); encoding != "" && encoding != "amz-1.0" && encoding != "identity" {
		return nil, invalidf("%s", unsupportedMessage("Content-Encoding", encoding))
	}
	o.Deadline = time.Now().Add(bodyIOTimeout)
	body, err := r.node.ReadBody(r.w, r.http, o)
	if _, fromNode := status.FromError(err); err == nil || fromNode {
		return body, err
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, invalidf("the request exceeds the limit of %d bytes", o.MaxBytes).
			withStatus(http.StatusRequestEntityTooLarge)
	}
	return nil, unavailablef("failed to read the request body: %v", err)
}
