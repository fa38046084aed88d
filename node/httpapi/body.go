package httpapi

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/encoding/jsonscan"
	"github.com/starling-db/starling/internal/transport/nodehttp"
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
	if err != nil {
		return err
	}
	return decodeJSON(body, v)
}

func decodeJSON(body []byte, v any) error {
	body = jsonscan.TrimByteOrderMark(body)
	if len(body) == 0 {
		return nil
	}
	if !utf8.Valid(body) { // the decoder would silently replace the invalid bytes
		return invalidf("invalid JSON body: must be UTF-8; use the _base64 fields for binary data")
	}
	if err := jsonscan.Check(body, v); err != nil {
		return invalidf("invalid JSON body: %.300v", err)
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		return jsonError(err)
	}
	if len(bytes.TrimSpace(body[decoder.InputOffset():])) > 0 {
		return invalidf("invalid JSON body: unexpected data after the object")
	}
	return nil
}

// jsonError converts an error of encoding/json to an HTTP error response.
func jsonError(err error) error {
	if corrupt, ok := errors.AsType[base64.CorruptInputError](err); ok {
		err = corrupt // it is wrapped in an UnmarshalTypeError
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return invalidf("invalid JSON body: unexpected %.100s at offset %d in %.100s",
			wrong.Value, wrong.Offset, lastFieldName(wrong.Field))
	}
	return invalidf("invalid JSON body: %.300v", err)
}

// lastFieldName shortens the path of an UnmarshalTypeError, which includes array indexes.
func lastFieldName(path string) string {
	for {
		dot := strings.LastIndexByte(path, '.')
		if name := path[dot+1:]; strings.Trim(name, "0123456789") != "" {
			return name
		}
		if dot < 0 {
			return "the body"
		}
		path = path[:dot]
	}
}

// readBody reads a body of at most limit bytes before the deadline of ctx. For a large body, it
// first reserves memory for the given number of copies. The request holds that memory until it
// ends. readBody then waits until the node has capacity for the request.
func (r *request) readBody(ctx context.Context, limit, copies int64) ([]byte, error) {
	deadline, _ := ctx.Deadline()
	body, err := r.node.ReadBody(r.w, r.http, nodehttp.BodyOptions{
		Deadline: deadline, MaxBytes: limit, Copies: copies, Contended: r.node.Bodies.Contended,
		Authorize: func() error { return r.authorizeUpload(ctx) },
		Reserve: func(size int64) error {
			return r.node.ReserveMemory(ctx, r.node.Bodies, &r.bodyQuota, size, r.timeout/2)
		},
	})
	if err != nil {
		return nil, r.bodyError(err)
	}
	return body, r.queueOnce(ctx, len(body))
}

// hasEmptyChunkedBody detects the empty body that some clients send with every POST or PUT.
func (r *request) hasEmptyChunkedBody() bool {
	if r.http.ContentLength >= 0 {
		return false
	}
	_, err := io.ReadFull(r.http.Body, make([]byte, 1))
	return errors.Is(err, io.EOF)
}

// authorizeUpload checks the caller's permission on the bucket before a large body gets memory.
func (r *request) authorizeUpload(ctx context.Context) error {
	right := pb.Right_RIGHT_WRITE
	switch r.route.pattern {
	case "POST " + bucketPath + "/batch/get", "POST /v1/transactions/get":
		right = pb.Right_RIGHT_READ
	case "POST /v1/transactions/write":
		right = pb.Right_RIGHT_READ // every action of a transaction needs it; not all need write permission
	case "POST " + bucketPath + "/batch/delete":
		right = pb.Right_RIGHT_DELETE
	}
	return r.node.CheckUpload(ctx, right, r.bucket)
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
