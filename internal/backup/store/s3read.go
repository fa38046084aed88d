package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7"
)

// errObjectReplaced is returned if a read cannot be resumed because the object is no longer the
// same.
var errObjectReplaced = errors.New("the object was replaced while it was being read")

// readVersion reads at most size bytes of an object, starting at from. An empty version selects the
// current one.
func (b *s3Backend) readVersion(ctx context.Context, name, version string, from, size int64) (io.ReadCloser, error) {
	r := &resumingReader{backend: b, retrier: b.newRetrier(ctx), name: name, version: version, offset: from, end: from + size}
	if size <= 0 {
		return r, nil
	}
	if err := r.retrier.run(r.openRemainingRange); err != nil {
		return nil, b.wrapError(err)
	}
	return r, nil
}

// resumingReader reads a range of an object. If the connection breaks or stalls, it requests the
// rest of the range on the condition that the object's ETag is unchanged. It returns io.EOF only at
// the end of the range or of the object, and never returns io.ErrUnexpectedEOF.
type resumingReader struct {
	backend       *s3Backend
	retrier       *retrier
	name, version string
	etag          string
	offset, end   int64
	endKnown      bool          // a response has confirmed that the object has at least r.end bytes
	body          io.ReadCloser // body of the current response, or nil between requests
	receivedData  bool          // the current response has delivered at least one byte
	err           error         // sticky error, returned by all later reads
}

// openRemainingRange sends a GET for the unread bytes [r.offset, r.end) and sets r.body.
func (r *resumingReader) openRemainingRange(ctx context.Context) error {
	o := minio.GetObjectOptions{VersionID: r.version}
	err := o.SetRange(r.offset, r.end-1)
	if err == nil && r.etag != "" {
		err = o.SetMatchETag(r.etag)
	}
	if err != nil {
		return err
	}
	body, info, header, err := r.backend.client.Load().GetObject(ctx, r.backend.bucket, r.backend.prefix+r.name, o)
	switch status := minio.ToErrorResponse(err).StatusCode; {
	case status == http.StatusRequestedRangeNotSatisfiable && !r.endKnown:
		r.end = r.offset // the object ends before the range
		return nil
	case status == http.StatusRequestedRangeNotSatisfiable, status == http.StatusPreconditionFailed:
		return classifiedError{fmt.Errorf("%s: %w", r.name, errObjectReplaced), failurePermanent}
	case err != nil:
		return err
	}
	if err := r.acceptResponse(info, header); err != nil {
		_ = body.Close() // the response is discarded
		return classifiedError{fmt.Errorf("%s: %w", r.name, err), failurePermanent}
	}
	r.body, r.receivedData = body, false
	return nil
}

// acceptResponse validates a response, and records the object's ETag and the end of the range.
func (r *resumingReader) acceptResponse(info minio.ObjectInfo, header http.Header) error {
	if r.etag != "" && info.ETag != r.etag {
		return errObjectReplaced
	}
	r.etag = info.ETag
	length := info.Size
	var first, last int64
	if _, err := fmt.Sscanf(header.Get("Content-Range"), "bytes %d-%d", &first, &last); err == nil {
		if first != r.offset {
			return fmt.Errorf("the store returned bytes from offset %d instead of %d", first, r.offset)
		}
		length = last - first + 1
	}
	if length >= 0 && !r.endKnown {
		r.end, r.endKnown = min(r.end, r.offset+length), true
	}
	return nil
}

// Read implements io.Reader.
func (r *resumingReader) Read(p []byte) (n int, err error) {
	for n == 0 && len(p) > 0 {
		switch {
		case r.offset >= r.end:
			return 0, io.EOF
		case r.err != nil:
			return 0, r.err
		case r.body == nil:
			r.err = r.backend.wrapError(r.retrier.run(r.openRemainingRange))
		default:
			n = r.receive(p)
		}
	}
	return n, nil
}

// receive reads from the current response. If the response ends before the range does, receive
// closes it and backs off. If the response had no length, it may have ended simply because the
// object is shorter than the range. The next request detects that case.
func (r *resumingReader) receive(p []byte) int {
	n, err := r.body.Read(p[:min(int64(len(p)), r.end-r.offset)])
	r.offset += int64(n)
	r.receivedData = r.receivedData || n > 0
	if err == nil || r.offset == r.end {
		return n
	}
	_ = r.body.Close() // the read has already failed, so a close error adds nothing
	r.body = nil
	if r.receivedData && !errors.Is(err, errStalled) {
		r.retrier.resetBackoff()
	}
	r.err = r.backend.wrapError(r.retrier.backOffOrFail(
		fmt.Errorf("connection lost while reading %s: %w", r.name, err)))
	return n
}

// Close implements io.Closer.
func (r *resumingReader) Close() error {
	body := r.body
	if r.body, r.err = nil, http.ErrBodyReadAfterClose; body == nil {
		return nil
	}
	return body.Close()
}
