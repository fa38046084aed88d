package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"unicode/utf8"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/nodehttp"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// jsonMemoryFactor estimates how many copies of a JSON body are in memory at once: the body, two for the
// growing buffer of the decoder, and the decoded values.
const jsonMemoryFactor = 4

// readValue returns the request body as the value of an item.
func (r *request) readValue(ctx context.Context) ([]byte, error) {
	return r.readBody(ctx, int64(r.node.Config.MaxValueBytes), 1)
}

// readJSON decodes a body of at most limit bytes into v. An empty body leaves v unchanged.
func (r *request) readJSON(ctx context.Context, limit int64, v any) error {
	body, err := r.readBody(ctx, limit, jsonMemoryFactor)
	if err != nil || len(body) == 0 {
		return err
	}
	if !utf8.Valid(body) { // the decoder would silently replace the invalid bytes
		return invalidf("invalid JSON body: must be UTF-8; use the _base64 fields for binary data")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(v)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return invalidf("invalid JSON body: unexpected %.100s at offset %d", wrong.Value, wrong.Offset)
	} else if err != nil {
		return invalidf("invalid JSON body: %.300v", err)
	}
	if len(bytes.TrimSpace(body[decoder.InputOffset():])) > 0 {
		return invalidf("invalid JSON body: unexpected data after the object")
	}
	return nil
}

// readBody reads a body of at most limit bytes before the deadline of ctx. For a large body, it
// first reserves memory for the given number of copies. The request holds that memory until it
// ends.
func (r *request) readBody(ctx context.Context, limit, copies int64) ([]byte, error) {
	deadline, _ := ctx.Deadline()
	body, err := nodehttp.ReadBody(r.w, r.http, deadline, limit, copies,
		func(size int64) error { return r.reserveBodyMemory(ctx, size) })
	return body, r.bodyError(err)
}

// hasEmptyChunkedBody detects the empty body that some clients send with every POST or PUT.
func (r *request) hasEmptyChunkedBody() bool {
	if r.http.ContentLength >= 0 {
		return false
	}
	_, err := io.ReadFull(r.http.Body, make([]byte, 1))
	return errors.Is(err, io.EOF)
}

// reserveBodyMemory reserves memory for a large body. It first checks the caller's permission on
// the bucket, so that an unauthorized user cannot tie up the memory pool by stalling an upload.
func (r *request) reserveBodyMemory(ctx context.Context, size int64) error {
	right := pb.Right_RIGHT_WRITE
	switch r.route.pattern {
	case "POST " + bucketPath + "/batch/get", "POST /v1/transactions/get":
		right = pb.Right_RIGHT_READ
	case "POST /v1/transactions/write":
		right = pb.Right_RIGHT_READ // every action of a transaction needs it; not all need write permission
	case "POST " + bucketPath + "/batch/delete":
		right = pb.Right_RIGHT_DELETE
	}
	if err := r.node.CheckUpload(ctx, right, r.bucket); err != nil {
		return err
	}
	return r.node.ReserveMemory(ctx, r.node.Bodies, &r.bodyQuota, size, r.timeout/2)
}

// bodyError converts an error from reading a request body to an HTTP error response (see
// [problem]). It returns nil and the node's own gRPC errors unchanged.
func (r *request) bodyError(err error) error {
	if _, fromNode := status.FromError(err); err == nil || fromNode {
		return err
	}
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return newProblem(http.StatusRequestEntityTooLarge, reasonTooLarge,
			"the request body exceeds the limit of %d bytes", tooLarge.Limit)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return newProblem(http.StatusRequestTimeout, reasonTimeout,
			"the request body did not arrive within the timeout of %v", r.timeout)
	}
	return invalidf("failed to read the request body: %v", err)
}
