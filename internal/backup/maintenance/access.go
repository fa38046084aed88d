package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
)

// kindAccess is the Kind of access copies, which hold users and permissions. An inventory
// represents such a copy as an archive.Name, with the copy's time in both From and End, and its
// fingerprint in Number.
const kindAccess archive.Kind = "access"

// accessCopies returns the names of all known snapshots of the users and permissions. It combines
// the names in the archive's listing with the given names, which come from the cluster metadata.
func (s *inventory) accessCopies(recorded ...string) archive.AccessCopies {
	names := slices.Clone(recorded)
	for _, o := range s.accessCopyObjects {
		names = append(names, o.Path())
	}
	return archive.ParseAccessCopies(names)
}

// checkAccessCopies checks the archived copies of the users and permissions. The recorded argument
// names the copies that should exist according to the cluster metadata. Each missing copy is a
// problem, unless it was pruned or went to another archive. If readAll is set, the existing copies are
// also checked for damage.
func (s *inventory) checkAccessCopies(
	ctx context.Context, recorded []string, readAll bool,
) (problems []Problem, err error) {
	listed := make(map[string]bool)
	for _, o := range s.accessCopyObjects {
		listed[o.Path()] = true
	}
	copies := s.accessCopies(recorded...)
	for i, n := range copies {
		name := n.String()
		if listed[name] && !readAll || !listed[name] && !s.coverage.Overlaps(copies.RestoreTimesUsing(i)) {
			continue
		}
		if !listed[name] && i+1 < len(copies) && s.history.PrecedesSwitch(n.At, copies.RestoreTimesUsing(i)) {
			continue
		}
		const effect = "users and permissions cannot be restored to the times that need this copy"
		// Try to open the object even if the listing lacks it, because a node may have written it
		// while the archive was being listed.
		o, err := history.Open(ctx, s.store, s.archive.opts.Key, name)
		if err == nil {
			_, err = o.ReadAccess()
		}
		switch {
		case history.IsCold(err):
			s.damageByPath[name], _ = errors.AsType[*archive.DamagedError](err)
		case errors.As(err, new(*archive.DamagedError)):
			problems = append(problems, Problem{Description: fmt.Sprintf("%v; %s", err, effect)})
		case !errors.Is(err, store.ErrNotFound):
			if err != nil {
				return nil, err
			}
		case !listed[name]: // a listed object that is now gone was pruned concurrently
			problems = append(problems, Problem{Description: name + " is missing; " + effect})
		}
	}
	return problems, nil
}

// unneededAccessCopies returns the access copies (archived snapshots of the users and permissions)
// that can be pruned. A copy is kept if a restore to any of the retained times would read it. The
// newest copy is always kept.
func (s *inventory) unneededAccessCopies(retained archive.Spans) (out []Object) {
	copies := s.accessCopies()
	for i := range len(copies) - 1 {
		if !retained.Overlaps(copies.RestoreTimesUsing(i)) {
			// copies and s.accessCopyObjects are both sorted by name, so their indexes match.
			out = append(out, s.accessCopyObjects[i])
		}
	}
	return out
}
