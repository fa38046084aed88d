package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/security/auth"
)

// usersAt returns the users and grants that were in effect at a time, with warnings for the
// operator. It reads the archived copies from just before and after that time, and fails if either
// is missing or damaged. If partial is set, it uses the nearest intact copies instead.
func (c *AccessCopies) usersAt(ctx context.Context, at causal.HLC, partial bool) (*auth.Backup, []string, error) {
	split := slices.IndexFunc(c.Names, func(n archive.AccessName) bool { return n.At >= at })
	if split < 0 {
		split = len(c.Names)
	}
	before, lostBefore, err := c.nearestIntact(ctx, split-1, -1)
	if err != nil {
		return nil, nil, err
	}
	next, lostNext, err := c.nearestIntact(ctx, split, 1)
	if err != nil {
		return nil, nil, err
	}
	var warnings []string
	if lost := strings.Join(append(lostBefore, lostNext...), "; "); lost != "" {
		if !partial {
			return nil, nil, fmt.Errorf("the archived users and permissions are incomplete: %s; repair the archive, "+
				"restore only the buckets (--no-users), or use the nearest intact copy (--allow-partial): %w",
				lost, history.ErrNotRestorable)
		}
		warnings = append(warnings, "grants and passwords may be missing, or may have been revoked since: "+lost)
	}
	b := auth.BackupAt(at, before, next)
	if len(b.PasswordConflicts) > 0 {
		warnings = append(warnings, "these users need a new password, because theirs was changed on both sides of a "+
			"network partition: "+strings.Join(b.PasswordConflicts, ", "))
	}
	return b, warnings, nil
}

// hasUnarchivedChanges reports whether some changes to users and permissions were never archived.
// That is the case if the cluster metadata marks the archived copy as outdated and the archive has
// no later copy.
func (c *AccessCopies) hasUnarchivedChanges(metadata *metadata.ArchivedDocument) bool {
	name, outdated := metadata.UsersBackup()
	return outdated && (len(c.Names) == 0 || c.Names[len(c.Names)-1].String() <= name)
}

// nearestIntact returns the first intact copy of the users and permissions, or an empty copy if
// there is none. The search starts at c.Names[i]. It moves to newer copies if step is 1, and to
// older ones if step is -1. The result lost describes the missing or damaged copies on the way.
func (c *AccessCopies) nearestIntact(
	ctx context.Context, i, step int,
) (found auth.ArchiveCopy, lost []string, err error) {
	for ; i >= 0 && i < len(c.Names); i += step {
		switch found, err = c.Read(ctx, i); {
		case errors.Is(err, store.ErrNotFound):
			lost = append(lost, c.Names[i].String()+" is missing")
		case IsMissingOrDamaged(err):
			lost = append(lost, err.Error())
		default:
			return found, lost, err
		}
	}
	return auth.ArchiveCopy{}, lost, nil
}

// laterRevocationWarnings warns of the grants and passwords in b that were revoked after the
// restore time, because restoring b makes them valid again.
func (c *AccessCopies) laterRevocationWarnings(ctx context.Context, b *auth.Backup) (warnings []string, err error) {
	newest, lost, err := c.nearestIntact(ctx, len(c.Names)-1, -1)
	if len(lost) > 0 {
		warnings = append(warnings, "revocations after the restore time cannot be checked: "+strings.Join(lost, "; "))
	}
	if names := b.PrincipalsRevokedIn(newest); len(names) > 0 {
		warnings = append(warnings,
			"grants or passwords that were revoked or changed after the restore time are valid again for: "+
				strings.Join(names, ", "))
	}
	return warnings, err
}
