package planner

import (
	"fmt"
	"strings"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// groupPrefix, followed by a bucket's name, refers to all buckets in that bucket's shared group.
const groupPrefix = "group-of:"

// BucketName returns the bucket that a change names, either itself or as a member of a shared group.
func BucketName(c *pb.RingChange) string { return strings.TrimPrefix(c.GetBucket(), groupPrefix) }

// findSharedGroup returns the shared group that a change refers to, in the form of a bucket.
func (v *View) findSharedGroup(c *pb.RingChange) (Bucket, error) {
	name, isGroup := strings.CutPrefix(c.GetBucket(), groupPrefix)
	for _, b := range v.Buckets {
		if !isGroup || b.Name != name {
			continue
		}
		group, _ := v.Epoch.Resized(b.Group)
		if !group.Shared() {
			return Bucket{}, refusef("bucket %s does not share a placement with other buckets; omit %q", name, groupPrefix)
		}
		if c.GetBucketId() == 0 || c.GetBucketId() == group.Bucket {
			return Bucket{ID: group.Bucket, Name: c.GetBucket(), N: b.N, Group: b.Group}, nil
		}
	}
	return Bucket{}, &Error{ErrUnknownBucket, fmt.Sprintf("bucket %q does not exist", name)}
}

// checkAffectedQuorums checks R and W of every bucket that a change of target gives n replicas.
func (v *View) checkAffectedQuorums(target Bucket, n int) error {
	if group, _ := v.Epoch.Resized(target.Group); !group.Shared() || group.Bucket != target.ID {
		return target.checkQuorums(n)
	}
	for _, b := range v.Buckets {
		if b.Group != target.Group {
			continue
		}
		if err := b.checkQuorums(n); err != nil {
			return err
		}
	}
	return nil
}
