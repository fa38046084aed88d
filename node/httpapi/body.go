package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"time"
	"unicode/utf8"

	"github.com/starling-db/starling/internal/limit/inflight"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// smallBodyBytes is the size up to which a body needs no memory quota. The connection limit bounds
	// such bodies, and they never wait behind a slow upload.
	smallBodyBytes = 256 << 10
	// jsonCopies estimates the copies of a JSON body: the body, two for the growing buffer of the
	// decoder, and the decoded values.
	jsonCopies = 4
)

// readValue returns the request body as the value of an item.
func (r *request) readValue(ctx context.Context) ([]byte, error) {
	return r.readBody(ctx, int64(r.node.Config.MaxValueBytes), 1)
}

// readJSON decodes a body of at most limit bytes into v. An empty body leaves v unchanged.
func (r *request) readJSON(ctx context.Context, limit int64, v any) error {
	body, err := r.readBody(ctx, limit, jsonCopies)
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

// readBody reads a body of at most limit bytes before the deadline of ctx. For a large body, it first
// reserves memory for the given number of copies, which the request holds until it ends.
func (r *request) readBody(ctx context.Context, limit, copies int64) ([]byte, error) {
	size := r.http.ContentLength
	switch {
	case size == 0:
		return nil, nil
	case size > limit:
		return nil, r.bodyError(&http.MaxBytesError{Limit: limit})
	}
	deadline, _ := ctx.Deadline()
	_ = http.NewResponseController(r.w).SetReadDeadline(deadline) // fails only if the read fails too
	if size < 0 {
		return r.readChunkedBody(ctx, limit, copies)
	}
	if size > smallBodyBytes {
		if err := r.reserveBodyMemory(ctx, copies*size); err != nil {
			return nil, err
		}
	}
	body := make([]byte, size)
	_, err := io.ReadFull(r.http.Body, body)
	return body, r.bodyError(err)
}

// readChunkedBody reads a body of unknown size. Once the body turns out to be large, it reserves
// memory for the largest possible one.
func (r *request) readChunkedBody(ctx context.Context, limit, copies int64) ([]byte, error) {
	in := http.MaxBytesReader(r.w, r.http.Body, limit)
	body, err := io.ReadAll(io.LimitReader(in, smallBodyBytes+1))
	if err != nil || len(body) <= smallBodyBytes {
		return body, r.bodyError(err)
	}
	copies++ // io.ReadAll makes another copy
	if err := r.reserveBodyMemory(ctx, copies*limit); err != nil {
		return nil, err
	}
	body, err = io.ReadAll(io.MultiReader(bytes.NewReader(body), in))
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

// reserveBodyMemory reserves memory for a large body. It first checks the caller's permission on the
// bucket, so that a user without one cannot hold the pool by stalling an upload.
func (r *request) reserveBodyMemory(ctx context.Context, size int64) error {
	right := pb.Right_RIGHT_WRITE
	switch r.route.pattern {
	case "POST " + bucketPath + "/batch/get", "POST /v1/transactions/get":
		right = pb.Right_RIGHT_READ
	case "POST /v1/transactions/write":
		right = pb.Right_RIGHT_READ // the only permission that every action needs
	case "POST " + bucketPath + "/batch/delete":
		right = pb.Right_RIGHT_DELETE
	}
	if err := r.node.CheckUpload(ctx, right, r.bucket); err != nil {
		return err
	}
	return r.reserveMemory(ctx, r.bodies, &r.bodyQuota, size, r.timeout/2)
}

// reserveMemory grows quota to size bytes, or fails with OVERLOADED after maxWait.
func (a *api) reserveMemory(
	ctx context.Context, pool *inflight.MemoryPool, quota *inflight.Reservation, size int64, maxWait time.Duration,
) error {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	if err := quota.Grow(ctx, pool, size); err != nil {
		return a.node.RejectOverloaded(err)
	}
	return nil
}

// bodyError converts the error of reading a body, if any, to a problem.
func (r *request) bodyError(err error) error {
	if err == nil {
		return nil
	}
	r.w.Header().Set("Connection", "close") // otherwise net/http waits for the rest before it responds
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
