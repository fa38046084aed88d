package store

import (
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// amazonRegionPattern excludes words such as "accelerate", which minio-go takes for an endpoint's region.
var amazonRegionPattern = regexp.MustCompile(`^[a-z]{2,4}(-[a-z]+)+-\d+$`)

// pinEndpoint stops minio-go from replacing an explicit Amazon endpoint with a dual-stack name from
// its table of regions, which would bypass a private VPC endpoint. bucketRegion is empty if unknown.
func (b *s3Backend) pinEndpoint(client *minio.Core, bucketRegion string) {
	region := s3utils.GetRegionFromURL(*b.endpoint)
	isElsewhere := region != "" && bucketRegion != "" && bucketRegion != region
	if b.params.endpoint == "" || isElsewhere {
		return // only the table has a host that serves the bucket
	}
	client.SetS3EnableDualstack(strings.Contains(b.endpoint.Host, "dualstack."))
	// Despite its name, this setting only overrides the host. minio-go refuses it for a bucket name with
	// dots, which gets the region's standard host. The control endpoints of S3 Express serve no objects.
	if amazonRegionPattern.MatchString(region) && !strings.Contains(b.bucket, ".") &&
		!s3utils.IsAmazonExpressRegionalEndpoint(*b.endpoint) {
		client.SetS3TransferAccelerate(b.endpoint.Host)
	}
}
