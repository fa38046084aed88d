package store

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// hasRegionalEndpoint reports whether the URL names an endpoint in one of Amazon's regions. The
// global endpoint and the control endpoints of S3 Express only lead to a bucket's real endpoint.
func (b *s3Backend) hasRegionalEndpoint() bool {
	return s3utils.GetRegionFromURL(*b.endpoint) != "" && !s3utils.IsAmazonExpressRegionalEndpoint(*b.endpoint)
}

// pinEndpoint stops minio-go from replacing an explicit Amazon endpoint with a dual-stack name from
// its table of regions, which would bypass a private VPC endpoint.
func (b *s3Backend) pinEndpoint(client *minio.Core) {
	if b.params.endpoint == "" {
		return
	}
	client.SetS3EnableDualstack(strings.Contains(b.endpoint.Host, "dualstack."))
	// Despite its name, this setting only overrides the host. minio-go refuses it for a bucket name
	// with dots. Such a bucket still depends on the table, so endpointGuard checks the result.
	if b.hasRegionalEndpoint() && !strings.Contains(b.bucket, ".") {
		client.SetS3TransferAccelerate(b.endpoint.Host)
	}
}

// endpointGuard refuses requests for any host but the endpoint and its virtual hosts.
type endpointGuard struct {
	next     http.RoundTripper
	hostname string
}

// RoundTrip implements http.RoundTripper.
func (g endpointGuard) RoundTrip(req *http.Request) (*http.Response, error) {
	if strings.HasSuffix("."+req.URL.Hostname(), "."+g.hostname) {
		return g.next.RoundTrip(req)
	}
	if req.Body != nil {
		_ = req.Body.Close() // the request is discarded
	}
	return nil, classifiedError{fmt.Errorf("the endpoint %s cannot be used for this S3 bucket; "+
		"use the standard endpoint of its region, or a bucket name without dots", g.hostname), failurePermanent}
}
