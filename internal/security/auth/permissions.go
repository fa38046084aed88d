package auth

import (
	"errors"
	"fmt"
	"strings"

	"github.com/starling-db/starling/internal/encoding/shellquote"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// AdminUser is the built-in user who always has all permissions, so that the first grant can be
// made.
const AdminUser = "admin"

// rolePrefix distinguishes roles from users in grantee names.
const rolePrefix = "@"

// Requirement is a permission that a call requires.
type Requirement struct {
	Permission pb.Right // the kind of permission, such as read or admin
	// Bucket is empty for cluster-wide permissions. BucketID is 0 if the bucket does not exist.
	Bucket   string
	BucketID uint64
	// IsDropped is true if BucketID is that of a dropped bucket, which a new grant on its name does not cover.
	IsDropped bool
	// NoPatterns is true if a grant on a name pattern does not suffice.
	NoPatterns bool
	// AnyBucketID is true if a grant on any bucket that had this name suffices.
	AnyBucketID bool
	// Partition is the partition key that the call accesses. WholeBucket is true if the call may
	// access any partition.
	Partition   []byte
	WholeBucket bool
	// IsPrefix is true if the call accesses every partition key that starts with Partition.
	IsPrefix bool
	// AnyPartition is true if a grant on any part of the bucket suffices.
	AnyPartition bool
	// AnyBucket is true if a grant on any bucket suffices, because it is not yet known which
	// buckets the call will access. Bucket is then empty.
	AnyBucket bool
}

// Permissions holds each user's effective grants, with roles expanded. It is immutable.
type Permissions struct{ grantsByUser map[string][]grant }

func (d *Document) permissions() *Permissions {
	direct := make(map[string][]grant)
	for g, e := range d.entries {
		if e.active() {
			direct[g.grantee] = append(direct[g.grantee], g)
		}
	}
	r := &Permissions{grantsByUser: make(map[string][]grant, len(direct))}
	for name := range direct {
		if !strings.HasPrefix(name, rolePrefix) {
			r.grantsByUser[name] = appendGrants(nil, direct, name, make(map[string]bool))
		}
	}
	return r
}

// appendGrants appends the grants of a user or role, including those inherited transitively from
// roles. visited guards against cycles.
func appendGrants(out []grant, direct map[string][]grant, name string, visited map[string]bool) []grant {
	if visited[name] {
		return out
	}
	visited[name] = true
	for _, g := range direct[name] {
		if g.role == "" {
			out = append(out, g)
		} else {
			out = appendGrants(out, direct, rolePrefix+g.role, visited)
		}
	}
	return out
}

// ErrNoGrant is wrapped by the error of CheckHasGrant.
var ErrNoGrant = errors.New("has no grant or role")

// CheckHasGrant returns an error unless user has a grant or a role.
func (r *Permissions) CheckHasGrant(user string) error {
	if _, ok := r.grantsByUser[user]; !ok {
		return fmt.Errorf("user %s %w; an administrator can run starling user grant %s",
			user, ErrNoGrant, shellquote.Word(user))
	}
	return nil
}

// Allows reports whether user satisfies the requirement n.
func (r *Permissions) Allows(user string, n Requirement) bool {
	if user == AdminUser {
		return true
	}
	for _, g := range r.grantsByUser[user] {
		if g.covers(&n) {
			return true
		}
	}
	return false
}

// covers reports whether the grant satisfies the requirement n.
func (g *grant) covers(n *Requirement) bool {
	switch g.permission {
	case pb.Right_RIGHT_ADMIN:
		return true
	case pb.Right_RIGHT_OPERATE: // operate implies view
		return n.Permission == pb.Right_RIGHT_OPERATE || n.Permission == pb.Right_RIGHT_VIEW
	case n.Permission:
	default:
		return false
	}
	if n.Bucket == "" {
		return true
	}
	if pattern, ok := strings.CutSuffix(g.bucket, "*"); ok {
		if n.NoPatterns || !strings.HasPrefix(n.Bucket, pattern) {
			return false
		}
	} else if g.bucket != n.Bucket || g.bucketID != n.BucketID && !n.AnyBucketID {
		return false
	}
	return g.prefix == "" || n.AnyPartition || !n.WholeBucket && strings.HasPrefix(string(n.Partition), g.prefix)
}
