package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"io"

	"github.com/minio/minio-go/v7"
)

// putMultipart makes one attempt to upload an object in parts. S3 takes the object's attributes
// from the first request, but If-None-Match only from the last, where minio-go's uploader omits it.
func (b *s3Backend) putMultipart(
	ctx context.Context, name string, body *uploadBody, o minio.PutObjectOptions, ifAbsent bool,
) error {
	client, key := b.client.Load(), b.prefix+name
	id, err := client.NewMultipartUpload(ctx, b.bucket, key, o)
	if err != nil {
		return err
	}
	parts, err := b.putParts(ctx, key, id, body)
	if err == nil {
		var completion minio.PutObjectOptions
		if ifAbsent {
			completion.SetMatchETagExcept("*")
		}
		_, err = client.CompleteMultipartUpload(ctx, b.bucket, key, id, parts, completion)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.policy.shortStallTimeout)
		defer cancel()
		_ = client.AbortMultipartUpload(ctx, b.bucket, key, id) // otherwise a lifecycle rule frees the parts
	}
	return err
}

// putParts uploads the parts of an object. It holds one part in memory, and retries each separately.
func (b *s3Backend) putParts(ctx context.Context, key, id string, body *uploadBody) ([]minio.CompletePart, error) {
	numParts, partSize, _, err := minio.OptimalPartInfo(body.size, 0)
	if err != nil {
		return nil, classifiedError{err, failurePermanent}
	}
	parts := make([]minio.CompletePart, numParts)
	for i := range parts {
		// The buffer is not reused, because net/http may still be reading it for a failed request.
		data := make([]byte, min(partSize, body.size-int64(i)*partSize))
		if _, err := io.ReadFull(body, data); err != nil {
			return nil, err
		}
		var o minio.PutObjectPartOptions
		if !b.rejectsChecksum.Load() {
			sum := md5.Sum(data)
			o.Md5Base64 = base64.StdEncoding.EncodeToString(sum[:])
		}
		err := b.retry(ctx, func(ctx context.Context) error {
			part, err := b.client.Load().PutObjectPart(ctx, b.bucket, key, id, i+1,
				bytes.NewReader(data), int64(len(data)), o)
			parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: part.ETag}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return parts, nil
}
