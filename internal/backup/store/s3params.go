package store

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
)

// s3Params holds the parameters of an s3:// URL. A field is empty if its parameter is absent.
type s3Params struct {
	endpoint, region string
	encryption       serverSideEncryption
	storageClass     string
	addressing       string // a key of bucketLookups
}

var (
	storageClassPattern = regexp.MustCompile(`^[A-Z0-9_]*$`) // stores other than Amazon's have their own classes
	kmsKeyPattern       = regexp.MustCompile(`^[[:graph:]]*$`)
)

// bucketLookups says where a request names the bucket. By default, it is in the host name for Amazon and a few other
// providers, and otherwise in the path.
var bucketLookups = map[string]minio.BucketLookupType{
	"": minio.BucketLookupAuto, "virtual": minio.BucketLookupDNS, "path": minio.BucketLookupPath,
}

// errS3Express refuses Amazon's directory buckets. Planning depends on listings that are sorted and can start at a name.
var errS3Express = errors.New("S3 Express One Zone is not supported; use a general purpose bucket")

// parseS3Params parses the query of an s3:// URL. Its errors quote no values, which could be
// misplaced secrets.
func parseS3Params(rawQuery string) (p s3Params, err error) {
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return p, errors.New("the URL parameters must have the form NAME=VALUE&NAME=VALUE")
	}
	fields := map[string]*string{
		"endpoint": &p.endpoint, "region": &p.region, "sse": &p.encryption.algorithm,
		"sse-kms-key-id": &p.encryption.kmsKey, "storage-class": &p.storageClass, "addressing": &p.addressing,
	}
	for name, values := range query {
		switch {
		case fields[name] == nil:
			return p, fmt.Errorf(
				"unknown URL parameter %q: must be endpoint, region, addressing, sse, sse-kms-key-id or storage-class", name)
		case len(values) > 1, values[0] == "" && name != "region":
			return p, fmt.Errorf("the %s must be given once, with a value", name)
		}
		*fields[name] = values[0]
	}
	return p, p.validate()
}

func (p s3Params) validate() error {
	_, isKnownAddressing := bucketLookups[p.addressing]
	switch e := p.encryption; {
	case !isKnownAddressing:
		return errors.New("addressing must be virtual or path")
	case p.storageClass == "EXPRESS_ONEZONE":
		return errS3Express
	case !slices.Contains([]string{"", "AES256", "aws:kms", "aws:kms:dsse"}, e.algorithm):
		return errors.New("sse must be AES256, aws:kms or aws:kms:dsse")
	case e.kmsKey != "" && e.Type() != encrypt.KMS:
		return errors.New("sse-kms-key-id requires sse=aws:kms or sse=aws:kms:dsse")
	case !kmsKeyPattern.MatchString(e.kmsKey):
		return errors.New("sse-kms-key-id must be the ARN, ID or alias of a KMS key")
	case !storageClassPattern.MatchString(p.storageClass):
		return errors.New("storage-class must be an uppercase name, such as STANDARD_IA")
	case p.storageClass == "GLACIER", p.storageClass == "DEEP_ARCHIVE":
		return errors.New("storage-class must allow immediate reads, such as STANDARD_IA or GLACIER_IR")
	}
	return nil
}

// serverSideEncryption implements encrypt.ServerSide. minio-go's implementations lack aws:kms:dsse.
type serverSideEncryption struct{ algorithm, kmsKey string }

// Type implements encrypt.ServerSide.
func (e serverSideEncryption) Type() encrypt.Type {
	if strings.HasPrefix(e.algorithm, "aws:kms") {
		return encrypt.KMS
	}
	return encrypt.S3
}

// Marshal implements encrypt.ServerSide.
func (e serverSideEncryption) Marshal(h http.Header) {
	h.Set(encrypt.SseGenericHeader, e.algorithm)
	if e.kmsKey != "" {
		h.Set(encrypt.SseKmsKeyID, e.kmsKey)
	}
}
