package securitycmd

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/security/auth"
)

// checkFullyRevoked checks that a revocation was complete. It returns an error if the named user or
// role still has all or part of a revoked permission through one of the remaining grants. The error
// lists the commands that revoke those grants.
func checkFullyRevoked(name string, revoked, remaining []client.Grant) error {
	var commands []string
	for _, g := range effectiveGrants(name, remaining) {
		if slices.ContainsFunc(revoked, func(r client.Grant) bool { return grantsOverlap(g, r) }) {
			commands = append(commands, revokeCommandLine(g))
		}
	}
	if len(commands) == 0 {
		return nil
	}
	return fmt.Errorf("%s still has all or part of the revoked permission through other grants. "+
		"To remove the permission completely, revoke the following grants or the roles that provide them:\n  %s",
		name, strings.Join(commands, "\n  "))
}

// effectiveGrants returns the grants of the named user or role and, transitively, of its roles.
func effectiveGrants(name string, all []client.Grant) (grants []client.Grant) {
	holders := []string{name}
	for i := 0; i < len(holders); i++ {
		for _, g := range all {
			if g.To != holders[i] {
				continue
			}
			grants = append(grants, g)
			if role := "@" + g.Role; g.Role != "" && !slices.Contains(holders, role) {
				holders = append(holders, role)
			}
		}
	}
	return grants
}

// grantsOverlap reports whether the held grant allows any access that the revoked grant covers.
func grantsOverlap(held, revoked client.Grant) bool {
	switch {
	case held.Role != "" || revoked.Role != "":
		return held.Role == revoked.Role
	case held.Right == client.PermissionAdmin,
		held.Right == client.PermissionOperate && revoked.Right == client.PermissionView:
		return true
	}
	// The revocation of a name also applies to the dropped buckets of that name.
	if name, _, ok := auth.ParseDroppedLabel(held.Bucket); ok && name == revoked.Bucket {
		held.Bucket = name
	}
	return held.Right == revoked.Right &&
		(matchesBucket(held.Bucket, revoked.Bucket) || matchesBucket(revoked.Bucket, held.Bucket)) &&
		(bytes.HasPrefix(held.Prefix, revoked.Prefix) || bytes.HasPrefix(revoked.Prefix, held.Prefix))
}

// matchesBucket reports whether pattern, a bucket name or a prefix followed by '*', matches bucket.
// bucket may itself be a pattern.
func matchesBucket(pattern, bucket string) bool {
	prefix, wildcard := strings.CutSuffix(pattern, "*")
	return pattern == bucket || wildcard && strings.HasPrefix(bucket, prefix)
}

// revokeCommandLine returns the command line that revokes a grant.
func revokeCommandLine(g client.Grant) string {
	var flags []string
	if g.Bucket != "" {
		flags = append(flags, "--bucket", g.Bucket)
	}
	if len(g.Prefix) > 0 {
		flags = append(flags, "--prefix", string(g.Prefix))
	}
	return shellquote.Command("starling user revoke", []string{g.To, permissionText(g)}, flags...)
}
