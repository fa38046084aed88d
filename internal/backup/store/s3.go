package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// s3Backend stores objects in an S3 bucket. Every request must be sent through a retrier (see
// s3Backend.retry), which also loads the credentials.
type s3Backend struct {
	location       string
	endpoint       *url.URL
	params         s3Params
	client         atomic.Pointer[regionalClient]
	bucket, prefix string
	opts           Options
	credentials    *credentialCache
	transport      *stallDetectingTransport
	policy         retryPolicy
	// failFastTimeout is how long, in nanoseconds, a request under a WithFailFast context may make
	// no progress. Zero means policy.shortStallTimeout. It is raised when such a request times out,
	// so that the caller's next attempt waits longer.
	failFastTimeout atomic.Int64
	// lacksConditionalPut is set if the server does not implement If-None-Match.
	lacksConditionalPut atomic.Bool
	// rejectsChecksum is set if the server does not accept Content-MD5.
	rejectsChecksum atomic.Bool
}

// defaultEndpoint is Amazon S3. It applies if the address has no endpoint parameter.
const defaultEndpoint = "https://s3.amazonaws.com"

func openS3(address *url.URL, o Options) (*Store, error) {
	invalid := func(format string, args ...any) (*Store, error) {
		return nil, fmt.Errorf("archive %q: %s", redact(address.String()), fmt.Sprintf(format, args...))
	}
	const noCredentials = "the URL must not contain credentials; put them in a credentials file"
	if address.User != nil {
		return invalid(noCredentials)
	}
	if address.Host == "" {
		return invalid("the S3 bucket name is missing; use s3://BUCKET/PREFIX")
	}
	if err := s3utils.CheckValidBucketNameStrict(address.Host); err != nil {
		return invalid("%v", err)
	}
	if strings.HasSuffix(address.Host, "--x-s3") {
		return invalid("%v", errS3Express)
	}
	params, err := parseS3Params(address.RawQuery)
	if err != nil {
		return invalid("%v", err)
	}
	endpointURL, err := url.Parse(cmp.Or(params.endpoint, defaultEndpoint))
	if err != nil || endpointURL.Host == "" ||
		endpointURL.Scheme != "https" && endpointURL.Scheme != "http" || strings.Trim(endpointURL.Path, "/") != "" {
		return invalid("the endpoint must be https://HOST:PORT, or http://HOST:PORT for a server on this machine")
	}
	if endpointURL.User != nil {
		return invalid(noCredentials)
	}
	if params.addressing == "virtual" && net.ParseIP(endpointURL.Hostname()) != nil {
		return invalid("addressing=virtual requires an endpoint with a host name, not an IP address")
	}
	b := &s3Backend{
		location: strings.TrimSuffix("s3://"+address.Host+address.Path, "/"), bucket: address.Host, params: params, opts: o,
	}
	if err := b.connect(endpointURL, params.region, o); err != nil {
		return invalid("%v", err)
	}
	if b.prefix = strings.Trim(address.Path, "/"); b.prefix != "" {
		b.prefix += "/"
	}
	return &Store{Backend: b, Location: b.location, Versions: bucketVersions{b}, transport: b.transport.next}, nil
}

// connect creates the client. It sends no requests.
func (b *s3Backend) connect(endpoint *url.URL, region string, o Options) error {
	if o.CAFile != "" && endpoint.Scheme != "https" {
		return errors.New("a CA file requires an https:// endpoint")
	}
	if o.getenv == nil {
		o.getenv = os.Getenv
	}
	transport, err := newTransport(o)
	if err != nil {
		return err
	}
	source, err := newCredentialSource(o, endpoint, region, transport)
	if err != nil {
		return err
	}
	b.credentials, b.transport = newCredentialCache(source, o), &stallDetectingTransport{next: transport}
	b.policy = cmp.Or(o.retry, defaultRetryPolicy)
	b.endpoint = endpoint
	return b.useRegion(region)
}

// wrapError adds the location to an error, and makes it match ErrCold, ErrNotFound or ErrDenied if
// appropriate.
func (b *s3Backend) wrapError(err error) error {
	if err == nil {
		return nil
	}
	switch r := minio.ToErrorResponse(err); {
	case r.Code == "InvalidObjectState":
		err = fmt.Errorf("%w: %w", ErrCold, err)
	case r.StatusCode == http.StatusNotFound:
		err = fmt.Errorf("%w: %w", ErrNotFound, err)
	case r.StatusCode == http.StatusForbidden, r.StatusCode == http.StatusUnauthorized:
		err = fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return fmt.Errorf("archive %s: %w", b.location, err)
}

func (b *s3Backend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	return b.readVersion(ctx, name, "", from, size)
}

// List implements Backend. If the request for a page fails, the retry resumes after the last object
// that was yielded.
func (b *s3Backend) List(ctx context.Context, prefix, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		o := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true}
		if after != "" {
			o.StartAfter = b.prefix + after
		}
		r := b.newRetrier(ctx)
		err := r.run(func(ctx context.Context) error {
			for object := range b.client.Load().ListObjectsIter(ctx, b.bucket, o) {
				if object.Err != nil {
					return object.Err
				}
				name := strings.TrimPrefix(object.Key, b.prefix)
				if !isNonObjectName(name) && !yield(Entry{Name: name, Size: object.Size,
					ModTime: object.LastModified}, nil) {
					return nil
				}
				o.StartAfter = object.Key
				r.resetBackoff()
			}
			return ctx.Err() // minio-go ends a canceled listing without an error
		})
		if err != nil {
			yield(Entry{}, b.wrapError(err))
		}
	}
}

func (b *s3Backend) Delete(ctx context.Context, name string) error {
	return b.wrapError(b.retry(ctx, func(ctx context.Context) error {
		err := b.client.Load().RemoveObject(ctx, b.bucket, b.prefix+name, minio.RemoveObjectOptions{})
		if r := minio.ToErrorResponse(err); r.StatusCode == http.StatusNotFound && r.Code != minio.NoSuchBucket {
			return nil // unlike Amazon S3, some stores report that the object was already gone
		}
		return err
	}))
}
