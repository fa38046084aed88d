package nodehttp

import (
	"bytes"
	"io"
	"net/http"
	"time"

	"github.com/starling-db/starling/internal/limit/inflight"
)

// SmallBodyBytes is the largest request body that is read without reserving memory. Such requests
// therefore never wait for memory that a slow upload holds. Their total memory is still bounded,
// because the number of connections is limited.
const SmallBodyBytes = 256 << 10

// BodyOptions holds the limits of a request body. The callbacks apply only to a body above
// SmallBodyBytes, and ReadBody returns their errors unchanged.
type BodyOptions struct {
	Deadline time.Time
	MaxBytes int64
	// Copies is the number of copies of the body that the caller will hold in memory.
	Copies int64
	// Authorize checks that the sender may upload a large body. It is nil if the sender cannot be
	// identified yet.
	Authorize func() error
	// Reserve reserves the memory for all copies. Contended reports whether other requests are
	// waiting for that memory.
	Reserve   func(bytes int64) error
	Contended func() bool
}

// ReadBody reads a request body, and fails if the deadline passes. It returns an *http.MaxBytesError
// if the body is too long, and inflight.ErrStalled if a slow sender delays other requests.
func ReadBody(w http.ResponseWriter, r *http.Request, o BodyOptions) (body []byte, err error) {
	defer func() {
		if err != nil {
			// Without this header, net/http waits for the rest of the body before it responds.
			w.Header().Set("Connection", "close")
		}
	}()
	size := r.ContentLength
	switch {
	case size == 0:
		return nil, nil
	case size > o.MaxBytes:
		return nil, &http.MaxBytesError{Limit: o.MaxBytes}
	}
	_ = http.NewResponseController(w).SetReadDeadline(o.Deadline) // fails only if the read fails too
	switch {
	case size < 0:
		return o.readChunked(w, http.MaxBytesReader(w, r.Body, o.MaxBytes))
	case size > SmallBodyBytes:
		return o.readLarge(w, r)
	}
	body = make([]byte, size)
	_, err = io.ReadFull(r.Body, body)
	return body, err
}

// readLarge reads a large body of known size. It reserves memory after SmallBodyBytes have arrived, so
// that idle requests neither hold memory nor wait ahead of others. The exception is an authorized
// sender that waits for 100 Continue, to learn of an overload before it sends anything.
func (o BodyOptions) readLarge(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if err := o.authorize(); err != nil {
		return nil, err
	}
	var start []byte
	if o.Authorize == nil || r.Header.Get("Expect") == "" {
		start = make([]byte, SmallBodyBytes)
		if _, err := io.ReadFull(r.Body, start); err != nil {
			return nil, err
		}
	}
	if err := o.Reserve(o.Copies * r.ContentLength); err != nil {
		return nil, err
	}
	body := make([]byte, r.ContentLength)
	unread := body[copy(body, start):]
	return body, o.upload(w, r.ContentLength).Receive(func(n int) (bool, error) {
		n, err := io.ReadFull(r.Body, unread[:min(n, len(unread))])
		unread = unread[n:]
		return len(unread) == 0, err
	})
}

// readChunked reads a body of unknown size, and reserves memory once it exceeds SmallBodyBytes.
func (o BodyOptions) readChunked(w http.ResponseWriter, in io.Reader) ([]byte, error) {
	start, err := io.ReadAll(io.LimitReader(in, SmallBodyBytes+1))
	if err != nil || len(start) <= SmallBodyBytes {
		return start, err
	}
	if err := o.authorize(); err != nil {
		return nil, err
	}
	// Assume the maximum size. Joining the parts makes one more copy.
	if err := o.Reserve((o.Copies + 1) * o.MaxBytes); err != nil {
		return nil, err
	}
	parts := [][]byte{start}
	err = o.upload(w, o.MaxBytes).Receive(func(n int) (bool, error) {
		part, err := io.ReadAll(io.LimitReader(in, int64(n)))
		parts = append(parts, part)
		return len(part) < n, err
	})
	if err != nil {
		return nil, err
	}
	return bytes.Join(parts, nil), nil
}

func (o BodyOptions) authorize() error {
	if o.Authorize == nil {
		return nil
	}
	return o.Authorize()
}

func (o BodyOptions) upload(w http.ResponseWriter, size int64) inflight.Upload {
	return inflight.Upload{Size: int(size), Contended: o.Contended, Interrupt: func() {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now()) // fails only if the read fails too
	}}
}
