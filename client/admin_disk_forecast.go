package client

import (
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// DiskForecast predicts when a node's disk will be full, from the recent growth.
type DiskForecast struct {
	// FullIn is the time until the free space reaches the disk reserve, and the node rejects writes.
	FullIn time.Duration
	// BytesPerHour is the rate at which the free space falls.
	BytesPerHour int64
	// Buckets lists up to three buckets that grow the most on the node, fastest first.
	Buckets []BucketGrowth
}

// BucketGrowth is the growth of a bucket on one node.
type BucketGrowth struct {
	// Bucket is the name of the bucket.
	Bucket string
	// BytesPerHour is the rate at which the uncompressed size of its keys and values grows.
	BytesPerHour int64
}

func diskForecastFromProto(f *pb.DiskForecast) *DiskForecast {
	if f == nil {
		return nil
	}
	out := &DiskForecast{FullIn: durationFromMillis(f.FullInMs), BytesPerHour: f.BytesPerHour}
	for _, b := range f.Buckets {
		out.Buckets = append(out.Buckets, BucketGrowth{b.GetBucket(), b.GetBytesPerHour()})
	}
	return out
}
