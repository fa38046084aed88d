package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
)

// maxBufferedBytes is the size of the largest object that is held in memory for retries.
const maxBufferedBytes = 4 << 20

// ReopenableReader is an object that Store.Create can upload again after a transient failure,
// whatever its size. Without it, only objects of up to 4 MiB are retried.
type ReopenableReader struct {
	io.Reader
	// Reopen returns the object from its beginning, with the same size. Create no longer uses the
	// previous reader once it calls Reopen. The caller of Create owns and closes all readers.
	Reopen func() (io.Reader, error)
}

// upload calls put with the contents of object, and again from the beginning after each transient
// failure. A failed attempt may have created the object if only the response was lost.
func (b *s3Backend) upload(
	ctx context.Context, object io.Reader, size int64, put func(context.Context, io.Reader) error,
) error {
	source, ok := object.(ReopenableReader)
	if !ok {
		source = ReopenableReader{Reader: object}
	}
	if size <= maxBufferedBytes {
		buffer, err := readExactly(object, size)
		if err != nil {
			return err
		}
		source = ReopenableReader{bytes.NewReader(buffer),
			func() (io.Reader, error) { return bytes.NewReader(buffer), nil }}
	}
	var lastErr error // error of the last attempt that consumed part of the source
	return b.retry(ctx, func(ctx context.Context) (err error) {
		if lastErr != nil {
			if source.Reopen == nil {
				return classifiedError{errors.New(lastErr.Error()), failurePermanent}
			}
			if source.Reader, err = source.Reopen(); err != nil {
				return classifiedError{err, failurePermanent}
			}
		}
		body := newUploadBody(source.Reader, size)
		err = put(ctx, body)
		if body.detach(); err != nil && body.err != nil {
			return classifiedError{body.err, failurePermanent}
		}
		if lastErr = nil; body.bytesRead > 0 {
			lastErr = err
		}
		return err
	})
}

// readExactly reads an object that must have the given size.
func readExactly(object io.Reader, size int64) ([]byte, error) {
	buffer := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	n, err := buffer.ReadFrom(io.LimitReader(object, size+1))
	if err == nil && n != size {
		err = fmt.Errorf("object has %d bytes, expected %d", n, size)
	}
	return buffer.Bytes(), err
}

// uploadBody is the request body of one upload attempt. It distinguishes failures of the object's
// source from failures of the connection.
type uploadBody struct {
	source          io.Reader
	size, bytesRead int64
	err             error // read error from source
	// lock is a mutex: Read receives from it to lock, and sends to unlock. detach closes it, which
	// makes later reads fail.
	lock chan struct{}
}

func newUploadBody(source io.Reader, size int64) *uploadBody {
	u := &uploadBody{source: source, size: size, lock: make(chan struct{}, 1)}
	u.lock <- struct{}{}
	return u
}

// Read implements io.Reader.
func (u *uploadBody) Read(p []byte) (int, error) {
	if _, ok := <-u.lock; !ok {
		return 0, io.ErrClosedPipe
	}
	defer func() { u.lock <- struct{}{} }()
	n, err := u.source.Read(p)
	u.bytesRead += int64(n)
	if err == io.EOF && u.bytesRead < u.size {
		err = fmt.Errorf("object has %d bytes, expected %d", u.bytesRead, u.size)
	}
	if err != nil && err != io.EOF {
		u.err = err
	}
	return n, err
}

// detach waits for a Read in progress and makes later ones fail. net/http may still be reading a
// request's body after it has returned the response.
func (u *uploadBody) detach() {
	<-u.lock
	close(u.lock)
}
