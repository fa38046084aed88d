package nodehttp

import (
	"bytes"
	"io"
	"net/http"
	"time"
)

// SmallBodyBytes is the largest request body that is read without reserving memory. Such requests
// therefore never wait for memory that a slow upload holds. Their total memory is still bounded,
// because the number of connections is limited.
const SmallBodyBytes = 256 << 10

// ReadBody reads a request body, and fails if the deadline passes. It returns an
// *http.MaxBytesError if the body exceeds limit bytes.
//
// copies is the number of copies of the body that the caller will hold in memory. Before ReadBody
// reads more than SmallBodyBytes, it calls reserve with the memory needed for all copies. If
// reserve fails, ReadBody returns that error.
func ReadBody(
	w http.ResponseWriter, r *http.Request, deadline time.Time, limit, copies int64, reserve func(bytes int64) error,
) (body []byte, err error) {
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
	case size > limit:
		return nil, &http.MaxBytesError{Limit: limit}
	}
	_ = http.NewResponseController(w).SetReadDeadline(deadline) // fails only if the read fails too
	if size < 0 {
		// The size is unknown, so assume the maximum. io.ReadAll makes one more copy.
		return readChunked(http.MaxBytesReader(w, r.Body, limit), func() error { return reserve((copies + 1) * limit) })
	}
	if size > SmallBodyBytes {
		if err := reserve(copies * size); err != nil {
			return nil, err
		}
	}
	body = make([]byte, size)
	_, err = io.ReadFull(r.Body, body)
	return body, err
}

// readChunked reads a body of unknown size, and calls reserve once the body exceeds SmallBodyBytes.
func readChunked(in io.Reader, reserve func() error) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(in, SmallBodyBytes+1))
	if err != nil || len(body) <= SmallBodyBytes {
		return body, err
	}
	if err := reserve(); err != nil {
		return nil, err
	}
	return io.ReadAll(io.MultiReader(bytes.NewReader(body), in))
}
