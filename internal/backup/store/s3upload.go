package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
)

// maxBufferedBytes is the size of the largest ReopenableReader that is held in memory.
const maxBufferedBytes = 4 << 20

// ReopenableReader is an object that Store.Create can stream to S3, whatever its size. Any other
// reader is held in memory, because each attempt reads the object twice: once for the checksum, and
// once to send it.
type ReopenableReader struct {
	io.Reader
	// Reopen returns the object from its beginning, with the same size. Create no longer uses the
	// previous reader once it calls Reopen. The caller of Create owns and closes all readers.
	Reopen func() (io.Reader, error)
	// Reread is like Reopen, but must return the same bytes as the previous reader. It may be nil if
	// Reopen always does. The bytes of only one of the two readers are sent.
	Reread func() (io.Reader, error)
}

// upload calls put with the contents of object, and again from the beginning after each transient
// failure. A failed attempt may have created the object if only the response was lost.
func (b *s3Backend) upload(
	ctx context.Context, object io.Reader, size int64, put func(context.Context, *uploadBody) error,
) error {
	source, err := newUploadSource(object, size)
	if err != nil {
		return err
	}
	consumed := false // the last attempt has read from the source
	return b.retry(ctx, func(ctx context.Context) error {
		if consumed {
			if err := source.restart(); err != nil {
				return classifiedError{err, failurePermanent}
			}
		}
		body := newUploadBody(source)
		err := put(ctx, body)
		body.detach()
		if err != nil && body.err != nil {
			return classifiedError{body.err, failurePermanent}
		}
		consumed = body.bytesRead > 0
		return err
	})
}

// uploadSource is an object together with the checksum of its current reader.
type uploadSource struct {
	ReopenableReader
	size       int64
	contentMD5 string
}

func newUploadSource(object io.Reader, size int64) (*uploadSource, error) {
	r, ok := object.(ReopenableReader)
	if !ok || size <= maxBufferedBytes {
		buffer, err := readExactly(object, size)
		if err != nil {
			return nil, err
		}
		reopen := func() (io.Reader, error) { return bytes.NewReader(buffer), nil }
		r = ReopenableReader{Reader: bytes.NewReader(buffer), Reopen: reopen}
	}
	if r.Reread == nil {
		r.Reread = r.Reopen
	}
	s := &uploadSource{ReopenableReader: r, size: size}
	return s, s.computeChecksum()
}

// restart prepares the source for another attempt.
func (s *uploadSource) restart() (err error) {
	if s.Reader, err = s.Reopen(); err != nil {
		return err
	}
	return s.computeChecksum()
}

// computeChecksum reads the whole object, and then returns to its beginning.
func (s *uploadSource) computeChecksum() error {
	hash := md5.New()
	n, err := io.Copy(hash, io.LimitReader(s.Reader, s.size+1))
	if err != nil {
		return err
	}
	if n != s.size {
		return fmt.Errorf("object has %d bytes, expected %d", n, s.size)
	}
	s.contentMD5 = base64.StdEncoding.EncodeToString(hash.Sum(nil))
	s.Reader, err = s.Reread()
	return err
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
	contentMD5      string
	size, bytesRead int64
	err             error // read error from source
	// lock is a mutex: Read receives from it to lock, and sends to unlock. detach closes it, which
	// makes later reads fail.
	lock chan struct{}
}

func newUploadBody(s *uploadSource) *uploadBody {
	u := &uploadBody{source: s.Reader, contentMD5: s.contentMD5, size: s.size, lock: make(chan struct{}, 1)}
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
