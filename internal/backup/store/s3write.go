package store

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7"
)

const (
	// maxSinglePutSize is the largest object that S3 accepts in a single PUT.
	maxSinglePutSize = 5 << 30
	// uploadIDHeader stores a random upload ID with each object. If a retry finds that the object
	// exists, the ID shows whether an earlier attempt of the same upload created it.
	uploadIDHeader = "X-Amz-Meta-Starling-Upload"
)

func (b *s3Backend) putOptions(size int64) minio.PutObjectOptions {
	// Multipart uploads are avoided: parts need memory, and those left by a crash are billed
	// forever.
	o := minio.PutObjectOptions{ContentType: "application/octet-stream", DisableMultipart: size <= maxSinglePutSize}
	if b.opts.ObjectLockDuration > 0 {
		o.Mode, o.RetainUntilDate = minio.Governance, b.opts.Now().Add(b.opts.ObjectLockDuration)
	}
	return o
}

func (b *s3Backend) Replace(ctx context.Context, name string, object io.Reader, size int64) error {
	return b.wrapError(b.upload(ctx, object, size, func(ctx context.Context, body io.Reader) error {
		_, err := b.client.PutObject(ctx, b.bucket, b.prefix+name, body, size, b.putOptions(size))
		return err
	}))
}

func (b *s3Backend) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	id, deleted := rand.Text(), false
	_, reopenable := object.(ReopenableReader)
	retryable := reopenable || size <= maxBufferedBytes
	return b.wrapError(b.upload(ctx, object, size, func(ctx context.Context, body io.Reader) error {
		o := b.putOptions(size)
		o.UserMetadata = map[string]string{uploadIDHeader: id}
		if deleted {
			_, err := b.client.PutObject(ctx, b.bucket, b.prefix+name, body, size, o)
			return err
		}
		err := b.putIfAbsent(ctx, name, body, size, o)
		// A server may reject a large upload and close the connection before its response is read.
		// If the upload cannot be retried, only a lookup shows whether the object exists.
		putStatus := minio.ToErrorResponse(err).StatusCode
		disconnected := err != nil && putStatus == 0 && !retryable
		if putStatus != http.StatusPreconditionFailed && !disconnected {
			return err
		}
		existing, statErr := b.stat(ctx, name)
		switch status := minio.ToErrorResponse(statErr).StatusCode; {
		case disconnected && statErr != nil:
			return err
		case status == http.StatusNotFound, status == http.StatusMethodNotAllowed:
			// The PUT reported that the object exists, but the lookup found none. Unlike Amazon S3,
			// some servers count a delete marker as an object. Retry with an unconditional PUT.
			deleted = true
			return classifiedError{err, failureMaybeTransient}
		case statErr != nil:
			return classifiedError{statErr, failurePermanent}
		case existing.Metadata.Get(uploadIDHeader) != id:
			return classifiedError{fmt.Errorf("%s: %w", name, ErrExists), failurePermanent}
		}
		return nil // an earlier attempt of this upload created the object, but its response was lost
	}))
}

// stat returns an object's metadata. The response to HEAD has no body that would show whether a 404
// comes from the store or from a proxy, so stat confirms it with a GET.
func (b *s3Backend) stat(ctx context.Context, name string) (info minio.ObjectInfo, err error) {
	err = b.retry(ctx, func(ctx context.Context) (err error) {
		info, err = b.client.StatObject(ctx, b.bucket, b.prefix+name, minio.StatObjectOptions{})
		if minio.ToErrorResponse(err).StatusCode != http.StatusNotFound {
			return err
		}
		var body io.ReadCloser
		body, info, _, err = minio.Core{Client: b.client}.GetObject(ctx, b.bucket, b.prefix+name,
			minio.GetObjectOptions{})
		if err == nil {
			_ = body.Close() // only the headers are needed
		}
		return err
	})
	return info, err
}

// putIfAbsent makes one attempt to upload an object with If-None-Match. If the server does not
// implement the header, later attempts omit it, so that backups continue without that protection.
func (b *s3Backend) putIfAbsent(
	ctx context.Context, name string, body io.Reader, size int64, o minio.PutObjectOptions,
) error {
	conditional := !b.lacksConditionalPut.Load()
	if conditional {
		o.SetMatchETagExcept("*")
	}
	_, err := b.client.PutObject(ctx, b.bucket, b.prefix+name, body, size, o)
	switch {
	case conditional && isNotImplemented(err):
		b.lacksConditionalPut.Store(true)
		return classifiedError{err, failureMaybeTransient}
	case !conditional && (isNotImplemented(err) || minio.ToErrorResponse(err).StatusCode == http.StatusForbidden):
		// The upload also failed without If-None-Match. Either that header did not cause the first
		// failure, or a bucket policy requires it. Send it again from now on.
		b.lacksConditionalPut.Store(false)
	}
	return err
}

func isNotImplemented(err error) bool {
	r := minio.ToErrorResponse(err)
	return r.StatusCode == http.StatusNotImplemented || r.Code == "NotImplemented"
}
