package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// bucketVersions implements Versions for S3.
type bucketVersions struct{ backend *s3Backend }

// Read implements Versions.
func (v bucketVersions) Read(ctx context.Context, name, id string, from, size int64) (io.ReadCloser, error) {
	return v.backend.readVersion(ctx, name, id, from, size)
}

// List implements Versions. It ignores delete markers, which some servers list out of order. It
// buffers the versions of each object until it has all of them, because a retry resumes after the
// last object name that was yielded.
func (v bucketVersions) List(ctx context.Context, prefix string) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		b, r := v.backend, v.backend.newRetrier(ctx)
		o := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true, WithVersions: true}
		flush := func(group []Version) bool {
			for _, version := range group {
				if !yield(version, nil) {
					return false
				}
				o.StartAfter = b.prefix + version.Name
				r.resetBackoff()
			}
			return true
		}
		err := r.run(func(ctx context.Context) error {
			var group []Version
			for object := range b.client.Load().ListObjectsIter(ctx, b.bucket, o) {
				name := strings.TrimPrefix(object.Key, b.prefix)
				switch {
				case object.Err != nil:
					return object.Err
				case object.IsDeleteMarker || isNonObjectName(name):
					continue
				case len(group) > 0 && group[0].Name != name:
					if !flush(group) {
						return nil
					}
					group = nil
				}
				entry := Entry{Name: name, Size: object.Size, ModTime: object.LastModified}
				group = append(group, Version{Entry: entry, ID: object.VersionID, IsCurrent: object.IsLatest})
			}
			if err := ctx.Err(); err != nil { // minio-go ends a canceled listing without an error
				return err
			}
			flush(group)
			return nil
		})
		if status := minio.ToErrorResponse(err).StatusCode; isNotImplemented(err) ||
			status == http.StatusMethodNotAllowed || status == http.StatusBadRequest && !isCredentialsRejected(err) {
			err = fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
		}
		if err != nil {
			yield(Version{}, b.wrapError(err))
		}
	}
}

// Lock implements Backend. If the object is still locked, its retention mode (governance or
// compliance) is preserved. A new lock uses governance mode.
func (b *s3Backend) Lock(ctx context.Context, name string, until time.Time) error {
	until = until.Add(time.Second - 1).Truncate(time.Second)
	// HEAD is more portable than GetObjectRetention, whose response differs between servers.
	info, err := b.stat(ctx, name)
	if err == nil {
		mode := minio.Governance
		end, _ := time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date")) // zero if unlocked
		if !end.Before(until) {
			return nil
		}
		if end.After(b.opts.Now()) {
			mode = minio.RetentionMode(info.Metadata.Get("X-Amz-Object-Lock-Mode"))
		}
		o := minio.PutObjectRetentionOptions{Mode: &mode, RetainUntilDate: &until}
		err = b.retry(ctx, func(ctx context.Context) error {
			return b.client.Load().PutObjectRetention(ctx, b.bucket, b.prefix+name, o)
		})
	}
	if err != nil {
		return fmt.Errorf("failed to lock %s: %w", name, b.wrapError(err))
	}
	return nil
}
