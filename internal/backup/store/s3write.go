package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

const (
	// maxSinglePutSize is the largest object that S3 accepts in a single PUT.
	maxSinglePutSize = 5 << 30
	// uploadIDHeader stores a random upload ID with each object. If a retry finds that the object
	// exists, the ID shows whether an earlier attempt of the same upload created it.
	uploadIDHeader = "X-Amz-Meta-Starling-Upload"
)

func (b *s3Backend) putOptions(storageClass string) minio.PutObjectOptions {
	o := minio.PutObjectOptions{ContentType: "application/octet-stream", StorageClass: storageClass}
	if b.params.encryption.algorithm != "" {
		o.ServerSideEncryption = b.params.encryption
	}
	if b.opts.ObjectLockDuration > 0 {
		o.Mode, o.RetainUntilDate = minio.Governance, b.opts.Now().Add(b.opts.ObjectLockDuration)
	}
	return o
}

func (b *s3Backend) Replace(ctx context.Context, name string, object io.Reader, size int64) error {
	return b.wrapUploadError(b.upload(ctx, object, size, func(ctx context.Context, body *uploadBody) error {
		return b.put(ctx, name, body, b.putOptions(b.storageClass(ctx, size)), false)
	}))
}

func (b *s3Backend) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	id, deleted, class := rand.Text(), false, b.storageClass(ctx, size)
	return b.wrapUploadError(b.upload(ctx, object, size, func(ctx context.Context, body *uploadBody) error {
		o := b.putOptions(class)
		o.UserMetadata = map[string]string{uploadIDHeader: id}
		if deleted {
			return b.put(ctx, name, body, o, false)
		}
		err := b.putIfAbsent(ctx, name, body, o)
		// A server may reject a large upload and close the connection before its response is read.
		// Only a lookup then shows whether the object exists.
		putStatus := minio.ToErrorResponse(err).StatusCode
		disconnected := err != nil && putStatus == 0 && size > maxBufferedBytes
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

// wrapUploadError is like wrapError, but adds a hint, because S3 does not say which condition of a
// policy denied an upload.
func (b *s3Backend) wrapUploadError(err error) error {
	if minio.ToErrorResponse(err).Code == minio.AccessDenied && b.params.encryption.algorithm == "" {
		return fmt.Errorf("%w (if a policy requires encryption, add the URL parameter sse=AES256 or sse=aws:kms)",
			b.wrapError(err))
	}
	return b.wrapError(err)
}

// stat returns an object's metadata. The response to HEAD has no body that would show whether a 404
// comes from the store or from a proxy, so stat confirms it with a GET.
func (b *s3Backend) stat(ctx context.Context, name string) (info minio.ObjectInfo, err error) {
	err = b.retry(ctx, func(ctx context.Context) (err error) {
		info, err = b.client.Load().StatObject(ctx, b.bucket, b.prefix+name, minio.StatObjectOptions{})
		if minio.ToErrorResponse(err).StatusCode != http.StatusNotFound {
			return err
		}
		var body io.ReadCloser
		body, info, _, err = b.client.Load().GetObject(ctx, b.bucket, b.prefix+name,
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
	ctx context.Context, name string, body *uploadBody, o minio.PutObjectOptions,
) error {
	conditional := !b.lacksConditionalPut.Load()
	err := b.put(ctx, name, body, o, conditional)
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

// put makes one attempt to upload an object. The checksum is sent as Content-MD5, which satisfies
// Object Lock and is more widely supported than the x-amz-checksum headers and trailers. If the
// server rejects that header, later attempts omit it until the server asks for it.
func (b *s3Backend) put(
	ctx context.Context, name string, body *uploadBody, o minio.PutObjectOptions, ifAbsent bool,
) (err error) {
	checksum := body.contentMD5
	if b.rejectsChecksum.Load() {
		checksum = ""
	}
	// Multipart uploads are avoided: parts need memory, and those left by a crash are billed
	// forever.
	if body.size <= cmp.Or(b.opts.maxPutSize, maxSinglePutSize) {
		if ifAbsent {
			o.SetMatchETagExcept("*")
		}
		_, err = b.client.Load().PutObject(ctx, b.bucket, b.prefix+name, body, body.size, checksum, "", o)
	} else {
		err = b.putMultipart(ctx, name, body, o, ifAbsent)
	}
	if isChecksumHeaderError(err) {
		b.rejectsChecksum.Store(checksum != "")
		// Drop the status, so that putIfAbsent does not attribute it to If-None-Match.
		return classifiedError{errors.New(err.Error()), failureMaybeTransient}
	}
	return err
}

// isChecksumHeaderError reports whether the server objects to the presence or absence of
// Content-MD5. A mismatch of its value has other error codes.
func isChecksumHeaderError(err error) bool {
	r := minio.ToErrorResponse(err)
	switch r.Code {
	case "NotImplemented", "InvalidArgument", "InvalidRequest", "MissingContentMD5":
		return strings.Contains(strings.ToLower(r.Message), "content-md5")
	}
	return false
}

func isNotImplemented(err error) bool {
	r := minio.ToErrorResponse(err)
	return r.StatusCode == http.StatusNotImplemented || r.Code == "NotImplemented"
}
