package store

import (
	"net/http"
	"regexp"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// regionalClient is a client that signs its requests for one region. If region is empty, the client
// asks the store for it.
type regionalClient struct {
	minio.Core
	region string
}

// useRegion replaces the backend's client. It sends no requests.
func (b *s3Backend) useRegion(region string) error {
	client, err := minio.NewCore(b.endpoint.Host, &minio.Options{
		Creds: credentials.New(&credentialProvider{cache: b.credentials}), Secure: b.endpoint.Scheme == "https",
		Region: region, Transport: noDelayTransport{responseCheckingTransport{b.transport}},
		BucketLookup: bucketLookups[b.params.addressing],
		MaxRetries:   1, // one attempt, because s3Backend.retry does the retrying
	})
	if err == nil {
		b.pinEndpoint(client, region)
		b.client.Store(&regionalClient{*client, region})
	}
	return err
}

var regionPattern = regexp.MustCompile(`^[\w-]{1,63}$`)

// followRedirect switches to the bucket's region and returns true, if err names a region other than
// the one that the request used. It ignores any host in the response, so that a redirect cannot send
// signed requests to another service.
func (b *s3Backend) followRedirect(err error, used string) bool {
	r := minio.ToErrorResponse(err)
	if r.Region == used || !regionPattern.MatchString(r.Region) {
		return false
	}
	switch r.StatusCode {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusTemporaryRedirect,
		http.StatusBadRequest, http.StatusForbidden:
		return b.useRegion(r.Region) == nil
	}
	return false
}
