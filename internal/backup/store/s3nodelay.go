package store

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/minio/minio-go/v7"
)

// maxErrorBytes is how much of a transient error's response is read.
const maxErrorBytes = 64 << 10

// noDelayTransport makes minio-go report network errors and transient HTTP statuses at once.
//
// minio-go sleeps after such a failure even if it will not retry, which would lengthen the retrier's
// backoff and overrun its budget. The only setting for that delay is process-wide, so it belongs to the
// program that embeds the node. However, if minio-go cannot read the body of an error response, it
// returns the read's error immediately. This transport therefore delivers failures in that form.
type noDelayTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t noDelayTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	switch query := req.URL.Query(); {
	case query.Has("location") || query.Has("session"):
		return resp, err // minio-go parses these responses elsewhere, and would discard a read's error
	case errors.As(err, new(tls.RecordHeaderError)):
		return nil, err // http.Client must see this error to report http.ErrSchemeMismatch
	case err != nil:
		if errors.Is(err, io.EOF) {
			err = errors.New("the store closed the connection")
		}
		err = &url.Error{Op: req.Method, URL: req.URL.Redacted(), Err: err}
	case classifyStatus(resp.StatusCode) == failureTransient:
		err = readErrorResponse(resp)
	default:
		return resp, nil
	}
	return &http.Response{StatusCode: http.StatusBadGateway, Body: failingBody{err}, Request: req}, nil
}

// readErrorResponse converts a response to an error, and closes its body.
func readErrorResponse(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	_ = resp.Body.Close() // the rest is discarded
	if err != nil {
		return err
	}
	var r minio.ErrorResponse
	if xml.Unmarshal(body, &r) != nil {
		r = minio.ErrorResponse{Message: resp.Status}
		if text := bytes.TrimSpace(body); len(text) > 0 {
			r.Message += fmt.Sprintf(": %.1024s", text)
		}
	}
	r.StatusCode, r.Code = resp.StatusCode, cmp.Or(r.Code, resp.Status)
	return r
}

// failingBody is a response body whose reads fail.
type failingBody struct{ err error }

// Read implements io.Reader.
func (b failingBody) Read([]byte) (int, error) { return 0, b.err }

// Close implements io.Closer.
func (failingBody) Close() error { return nil }
