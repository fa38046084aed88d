package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Permission is a class of operations that a user or role may perform. See [Client.GrantRights].
type Permission uint8

// Permissions. The first four apply to buckets, and the others to the whole cluster.
const (
	_ Permission = iota
	// PermissionRead allows reading the items of a bucket.
	PermissionRead
	// PermissionWrite allows writing items, including overwriting values that the user has not
	// read.
	PermissionWrite
	// PermissionDelete allows deleting items.
	PermissionDelete
	// PermissionManage allows creating, altering and dropping a bucket.
	PermissionManage
	// PermissionView allows viewing the status of the cluster.
	PermissionView
	// PermissionOperate allows running repairs, tasks, backups and drills. It includes
	// [PermissionView].
	PermissionOperate
	// PermissionAdmin allows every operation, including changing the permissions of other users.
	PermissionAdmin
)

var permissionNames = []string{"unknown", "read", "write", "delete", "manage", "view", "operate", "admin"}

// String returns the permission's name as used on the command line, such as "read" or "admin".
func (p Permission) String() string { return enumName(p, permissionNames...) }

// MarshalText implements [encoding.TextMarshaler]. It returns the same text as String.
func (p Permission) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// ParseRight parses a permission name: "read", "write", "delete", "manage", "view", "operate" or
// "admin". Any other name returns an error that matches [ErrInvalidArgument].
func ParseRight(name string) (Permission, error) {
	if i := slices.Index(permissionNames, name); i > 0 {
		return Permission(i), nil
	}
	return 0, fmt.Errorf(
		"unknown permission %q: must be read, write, delete, manage, view, operate or admin: %w", name,
		ErrInvalidArgument)
}

// Grant assigns a permission or a role to a user or role.
type Grant struct {
	// To is the grantee, either a user name or a role name prefixed with '@'.
	To string
	// Right is the permission granted. It is 0 if Role is set.
	Right Permission
	// Role is the name of a role, without '@', whose permissions the grantee inherits.
	Role string
	// Bucket is a bucket name, or a pattern that ends in '*'. A name refers to the existing bucket
	// only, not to one that is later created with the same name. [Client.ListRights] reports a
	// dropped bucket, whose history and stream the grant still covers, as "NAME#dropped-ID". Grants
	// and revocations accept that form too.
	Bucket string
	// Prefix restricts the permission to partition keys with this prefix. To grant a permission,
	// it must be nil or nonempty.
	Prefix []byte
}

// GrantRights grants permissions. It does not require a majority, and the change propagates to the
// other nodes within seconds. The user admin has all permissions without any grant. Possible errors
// include [ErrUnknownBucket] and [ErrInvalidArgument].
//
// Supported options: [Timeout].
func (c *Client) GrantRights(ctx context.Context, grants []Grant, opts ...CallOption) error {
	for _, g := range grants {
		if invalid := validateFilter("prefix", g.Prefix); invalid != nil {
			return invalid.withOp("grant rights")
		}
	}
	return changePermissions(ctx, c, "grant rights", grants, false, opts)
}

// RevokeRights revokes permissions. A [Grant] with neither Right nor Role set revokes everything
// that its grantee has.
//
// If a node does not confirm the revocation, the error matches [ErrOutcomeUnknown] and names the node.
// The revocation is recorded nevertheless, and reaches the node when it reconnects.
//
// A revocation made on one side of a network partition remains in effect after the partition heals.
// To undo it, grant the permission again through a node that has seen the revocation.
//
// Supported options: [Timeout] and [OnMissedNodes].
func (c *Client) RevokeRights(ctx context.Context, grants []Grant, opts ...CallOption) error {
	return changePermissions(ctx, c, "revoke rights", grants, true, opts, optMissedNodes)
}

func changePermissions(
	ctx context.Context, c *Client, op string, grants []Grant, revoke bool, opts []CallOption, extra ...optionSet,
) error {
	call := newAdminCall(op, kindIdempotentWrite, opts, extra...)
	reply, err := invokeCluster(ctx, c, call, pb.ClusterClient.ChangeRights,
		&pb.ChangeRightsRequest{
			Revoke: revoke,
			Grants: mapSlice(grants, func(g Grant) *pb.Grant {
				return &pb.Grant{To: g.To, Right: pb.Right(g.Right), Role: g.Role, Bucket: g.Bucket, Prefix: g.Prefix}
			}),
		})
	return revocationResult(call, opts, reply.GetMissedNodes(), err)
}

// KeysChange describes the schedule for rotating the cluster's shared secret key; see
// [Client.ChangeKeys].
type KeysChange struct {
	// UsedFrom is the time at which nodes start using the new key. RefusedFrom is the time from
	// which they reject gossip that uses the old key.
	UsedFrom, RefusedFrom time.Time
}

// ChangeKeys rotates the cluster's shared secret, which protects gossip, bearer tokens and causal
// contexts. No restart is needed. The new key takes effect after a minute. Tokens issued with the old
// key then remain valid for five more minutes, and contexts for one more hour. If a node does not
// confirm the new key, the error matches [ErrOutcomeUnknown].
//
// Supported options: [Timeout].
func (c *Client) ChangeKeys(ctx context.Context, opts ...CallOption) (KeysChange, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("change keys", kindIdempotentWrite, opts),
		pb.ClusterClient.ChangeKeys, &pb.ChangeKeysRequest{})
	if err != nil {
		return KeysChange{}, err
	}
	return KeysChange{time.UnixMilli(reply.UsedFromMs), time.UnixMilli(reply.RefusedFromMs)}, nil
}

// ListRights returns the permissions of all users and roles, sorted by name.
//
// Supported options: [Timeout].
func (c *Client) ListRights(ctx context.Context, opts ...CallOption) ([]Grant, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("list rights", kindRead, opts),
		pb.ClusterClient.ListRights, &pb.ListRightsRequest{})
	if err != nil {
		return nil, err
	}
	return mapSlice(reply.Grants, func(g *pb.Grant) Grant {
		prefix := append([]byte(nil), g.Prefix...) // nil if empty, so that GrantRights accepts the grant
		return Grant{To: g.To, Right: Permission(g.Right), Role: g.Role, Bucket: g.Bucket, Prefix: prefix}
	}), nil
}
